"""``init --from`` works on real servers with the address that status prints."""

import json
from pathlib import Path

import pytest

from etcdops.recovery.store.address import store_address
from etcdops.recovery.store.factory import open_store
from etcdops.remote.runs.run import Run
from etcdops.tasks.init.fetch import fetch_directory
from tests.support.builders import keystore
from tests.support.builders.age_keys import age
from tests.support.fakes.control_machines import push
from tests.support.recordings.snapshots import make, no_progress
from tests.support.services.sshd import SFTP_ONLY


@pytest.mark.parametrize("kind", ["s3", pytest.param("sftp", marks=pytest.mark.sshd)])
def test_project_directory_is_fetched_from_the_store(
    request: pytest.FixtureRequest, tmp_path: Path, kind: str
) -> None:
    keys = age(tmp_path)
    settings = {
        "cluster": {"name": "prod", "version": "3.6.16"},
        "members": [{"name": "etcd01", "address": "192.0.2.1"}],
    }
    if kind == "s3":
        place = request.getfixturevalue("s3").section(prefix="etcd/prod").model_dump()
    else:
        sandbox = request.getfixturevalue("sandbox")
        port = sandbox.sshd(*SFTP_ONLY).port
        place = {
            "host": "127.0.0.1",
            "port": port,
            "path": f"{sandbox.directory}/backups",
        }
        settings["ssh"] = sandbox.ssh().model_dump(exclude_unset=True)
    backup = {kind: place, "age": keys.model_dump(), "include_folder": True}
    first, second = (Run(tmp_path / name / "config.yaml") for name in "ab")
    for run in (first, second):
        run.path.parent.mkdir()
    first.path.write_text(json.dumps({**settings, "backup": backup}))
    if kind == "sftp":  # a new machine would have the key in its agent
        second.path.write_bytes(first.path.read_bytes())
    keystore.make_ca(first.keystore, keystore.NOW)
    with open_store(first.config) as store:
        source = tmp_path / "snapshot"
        store.add(source, make(source, 10, cluster="prod"), no_progress)
    assert push(first)

    fetch_directory(second, store_address(first.config), keys.identity, "", "")
    assert second.path.read_bytes() == first.path.read_bytes()
    assert keystore.files(second.keystore) == keystore.files(first.keystore)
