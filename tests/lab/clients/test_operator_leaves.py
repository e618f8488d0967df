"""The manual's procedure for an operator who leaves the team (docs/security.md).

SSH accounts and the store's credentials are not managed by etcdops, so their steps are
omitted, and the former operator can still read the store.
"""

import json

import pyrage
import pytest

from tests.support.cluster.directories import (
    HOST,
    LONG,
    gets_in,
    keep_files,
    run_all,
    stored_in,
)
from tests.support.cluster.rotation_prompts import (
    LEAVES_PROMPT,
    RETIRE_PROMPT,
    START_PROMPT,
)
from tests.support.hosts import members
from tests.support.services.notifications import add_program

pytestmark = pytest.mark.slow


def test_former_operator_loses_access_and_applications_keep_it(
    project, hosts, safe, listener
):
    former = pyrage.x25519.Identity.generate()
    backup = stored_in(safe)
    remaining = json.dumps(backup["age"]["recipients"])
    backup["age"]["recipients"].append(str(former.to_public()))
    ours = project(
        members=members(HOST), backup=backup, notify={"url": f"{listener.url}/old"}
    )
    add_program(hosts, "curl")
    run_all(ours, "deploy", "client.add shop /shop/", "client.add former /former/")
    run_all(ours, "client.add patroni", "auth-enable --yes", "monitoring", "upkeep")
    keep_files(ours, "former")
    password_file = ours.directory / "pki/clients/patroni/password"
    old_password = password_file.read_text().strip()
    old_backups = set(safe.glob("store/*.age"))
    assert gets_in(ours, "former")

    run_all(ours, f"config backup.age.recipients {remaining}", "upkeep")
    (new_backup,) = set(safe.glob("store/*.age")) - old_backups
    assert pyrage.decrypt(max(old_backups).read_bytes(), [former])
    with pytest.raises(pyrage.DecryptError):
        pyrage.decrypt(new_backup.read_bytes(), [former])

    def renew():
        run_all(ours, "client.renew", "monitoring")
        keep_files(ours, "shop")
        return "yes"

    answers = {START_PROMPT: "yes", LEAVES_PROMPT: renew, RETIRE_PROMPT: renew}
    ours.terminal("rotate-ca", answers=answers, seconds=LONG).ok()
    assert gets_in(ours, "shop")
    # Anyone can obtain the new CA certificate, so only the client key is in question.
    hosts.sh(HOST, "cp /root/shop/ca.pem /root/former/")
    assert not gets_in(ours, "former")

    run_all(ours, "client.renew patroni --password")
    password = password_file.read_text().strip()
    assert ours.etcdctl(HOST, f"--user=patroni:{password} put /service/a 1") == "OK"
    old_login = f"--user=patroni:{old_password} put /service/a 2 2>&1 || true"
    assert "authentication failed" in ours.etcdctl(HOST, old_login)

    run_all(ours, f"config notify.url {listener.url}/new")
    listener.calls.clear()
    run_all(ours, "snapshot.schedule", "upkeep --test-notification")
    paths = {path for path, _ in listener.calls}
    assert "/new/fail" in paths
    assert all(path.startswith("/new") for path in paths)
