"""Text that is special to a shell or systemd passes through all tasks unchanged."""

import shutil

import pytest

from tests.support.cluster.deployment import settled
from tests.support.hosts import VERSION, Hosts
from tests.support.projects import NewProject

WORST = (
    '-x it\'s "a" $(touch pwned) `touch pwned`; touch pwned & $HOME \\ ~ * ? # = {0}'
    " Zoë 漢"
)
PWNED = "find / -xdev -name 'pwned*' -not -path '/proc/*'; true"


@pytest.mark.slow
def test_special_characters_in_paths_and_values_are_preserved(
    project: NewProject, hosts: Hosts
) -> None:
    new = project()
    directory = new.directory / WORST.replace("/", "")
    directory.mkdir()
    for name, path in {"key": "lab/id_ed25519", "known": "lab/known_hosts"}.items():
        (directory / f"{WORST} {name}").symlink_to(hosts.directory / path)
    (directory / f"{WORST}.tar.gz").symlink_to(hosts.archive(VERSION))
    # A path that looks mistyped is accepted only if it exists.
    (directory / WORST).mkdir(mode=0o700)
    (directory / f"{WORST}.pki").mkdir(mode=0o700)
    new.directory = directory
    new.config["ssh"] |= {"key": f"{WORST} key", "known_hosts": f"{WORST} known"}
    new.config["cluster"] |= {
        "settings": {"host-whitelist": f'{WORST} "'},
        "unit": {"Unit": {"Description": WORST}},
    }
    new.config |= {
        "release": {"archive": f"{WORST}.tar.gz"},
        "pki": {"dir": f"{WORST}.pki"},
        "backup": {"dir": WORST},
    }
    new.write()
    new.inv("deploy").ok()
    environ = hosts.each(
        "tr '\\0' '\\n' </proc/$(systemctl show -P MainPID etcd)/environ"
    )
    for name, text in environ.items():
        assert f'ETCD_HOST_WHITELIST={WORST} "\n' in text, name
    assert set(hosts.each("systemctl show -P Description etcd").values()) == {WORST}
    settled(new)

    new.inv("put", f"--key={WORST}", f"--value={WORST}").ok()
    assert new.inv("get", f"--key={WORST}").ok().stdout == WORST
    name = new.inv("backup", "--json").ok().json()["name"]
    snapshot = directory / WORST / f"{name}.db"
    copy = directory / f"{WORST}.db"
    shutil.copy(snapshot, copy)
    new.inv("snapshot.verify", f"--snapshot={copy}", "--drill").ok()
    new.inv("restore", f"--snapshot={copy}", "--yes").ok()
    assert new.inv("get", f"--key={WORST}").ok().stdout == WORST
    assert set(hosts.each(PWNED).values()) == {""}
    assert not list(new.directory.parent.rglob("pwned*"))
