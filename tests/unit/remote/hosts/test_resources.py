"""Tests for why each resource must change on a host, and for the order of changes."""

import hashlib
from dataclasses import replace

import pytest

from etcdops import paths
from etcdops.formats.etcd import releases
from etcdops.remote.hosts.facts import HostFacts, UnitFact
from etcdops.remote.hosts.resources import (
    ETCD_OWNER,
    Change,
    DaemonReload,
    Directory,
    Enabled,
    File,
    Release,
    Resource,
    Symlink,
    User,
    diff,
    written_paths,
)
from tests.support.builders.cluster_state import fresh, path

CONTENT = b"content\n"
SHA = hashlib.sha256(CONTENT).hexdigest()
OTHER = 64 * "0"
PEM = File(paths.SERVER, CONTENT, 0o600, ETCD_OWNER)
LINK = Symlink(paths.SERVER_KEY, "server.pem")
FOLDER = Directory(paths.SSL_DIR, 0o750, "root:etcd")


def at(
    resource: Directory | File | Symlink,
    kind: str,
    mode: int = 0o644,
    owner: str = "root:root",
    **known: str,
) -> HostFacts:
    """Return facts for a host whose only known path is that of ``resource``."""
    return fresh(paths={resource.path: path(kind, mode, owner, **known)})


WHY: dict[str, tuple[Resource, HostFacts, str]] = {
    "user, missing": (User(), fresh(), "new"),
    "user, there": (User(), fresh(has_user=True), ""),
    "directory, missing": (FOLDER, fresh(), "new"),
    "directory, as it should be": (
        FOLDER,
        at(FOLDER, "directory", 0o750, "root:etcd"),
        "",
    ),
    "directory, mode": (
        FOLDER,
        at(FOLDER, "directory", 0o755, "root:etcd"),
        "mode 755, not 750",
    ),
    "directory, special bits": (
        FOLDER,
        at(FOLDER, "directory", 0o2750, "root:etcd"),
        "mode 2750, not 750",
    ),
    "directory, owner": (
        FOLDER,
        at(FOLDER, "directory", 0o750, "root:root"),
        "owner root:root, not root:etcd",
    ),
    "directory, a file": (FOLDER, at(FOLDER, "file", 0o750, "root:etcd"), "was a file"),
    "directory, a link": (
        FOLDER,
        at(FOLDER, "link", 0o777, target="/mnt"),
        "was a link",
    ),
    "file, missing": (PEM, fresh(), "new"),
    "file, as it should be": (PEM, at(PEM, "file", 0o600, ETCD_OWNER, sha256=SHA), ""),
    "file, content": (PEM, at(PEM, "file", 0o600, ETCD_OWNER, sha256=OTHER), "changed"),
    "file, mode": (
        PEM,
        at(PEM, "file", 0o644, ETCD_OWNER, sha256=SHA),
        "mode 644, not 600",
    ),
    "file, owner": (
        PEM,
        at(PEM, "file", 0o600, "root:root", sha256=SHA),
        "owner root:root, not etcd:etcd",
    ),
    "file, a directory": (PEM, at(PEM, "directory", 0o755), "was a directory"),
    "file, a link to the same content": (
        PEM,
        at(PEM, "link", 0o777, target="x"),
        "was a link",
    ),
    "file, still to be made": (
        replace(PEM, content=None),
        at(PEM, "file", 0o600, ETCD_OWNER, sha256=SHA),
        "changed",
    ),
    "file, still to be made, missing": (replace(PEM, content=None), fresh(), "new"),
    "file, empty": (
        replace(PEM, content=b""),
        at(PEM, "file", 0o600, ETCD_OWNER, sha256=hashlib.sha256().hexdigest()),
        "",
    ),
    "link, missing": (LINK, fresh(), "new"),
    "link, as it should be": (LINK, at(LINK, "link", 0o777, target="server.pem"), ""),
    "link, elsewhere": (
        LINK,
        at(LINK, "link", 0o777, target="old.pem"),
        "pointed to old.pem",
    ),
    "link, a file": (LINK, at(LINK, "file", 0o600, sha256=SHA), "was a file"),
    "release, missing": (Release("3.6.16"), fresh(releases={"3.6.15": OTHER}), "new"),
    "release, overwritten": (
        Release("3.6.16"),
        fresh(overwritten={"3.6.16": "3.7.4"}),
        "its binary is from 3.7.4",
    ),
    "release, there": (Release("3.6.16"), fresh(releases={"3.6.16": OTHER}), ""),
    "release, cut short": (Release("3.6.16"), fresh(releases={"3.6.16": ""}), "new"),
    "release, the pinned one": (
        Release("3.6.16", SHA),
        fresh(releases={"3.6.16": SHA}),
        "",
    ),
    "release, another one": (
        Release("3.6.16", SHA),
        fresh(releases={"3.6.16": OTHER}),
        "from another archive",
    ),
    "reload, not due": (DaemonReload(), fresh(), ""),
    "reload, due": (
        DaemonReload(),
        fresh(unit=UnitFact(needs_reload=True)),
        "units changed on disk",
    ),
    "at boot, no unit": (Enabled(), fresh(), "to start at boot"),
    "at boot, disabled": (
        Enabled(),
        fresh(unit=UnitFact(enabled="disabled")),
        "to start at boot",
    ),
    "at boot, for this boot only": (
        Enabled(),
        fresh(unit=UnitFact(enabled="enabled-runtime")),
        "to start at boot",
    ),
    "at boot, enabled": (Enabled(), fresh(unit=UnitFact(enabled="enabled")), ""),
}


@pytest.mark.parametrize(("resource", "facts", "why"), WHY.values(), ids=WHY.keys())
def test_why_describes_how_the_host_differs(
    resource: Resource, facts: HostFacts, why: str
) -> None:
    assert resource.why(facts) == why


CONF = {
    "one setting": (
        {"ETCD_LOG_LEVEL": "info"},
        'ETCD_LOG_LEVEL="debug"',
        "log-level info -> debug",
    ),
    "a new setting": (
        {"ETCD_NAME": "a"},
        'ETCD_NAME="a"\nETCD_LOG_LEVEL="debug"',
        "log-level debug",
    ),
    "a setting less": (
        {"ETCD_NAME": "a", "ETCD_LOG_LEVEL": "info"},
        'ETCD_NAME="a"',
        "removes log-level info",
    ),
    "several": (
        {"ETCD_PRE_VOTE": "true", "ETCD_NAME": "a"},
        'ETCD_NAME="b"\nETCD_PRE_VOTE="false"',
        "name a -> b, pre-vote true -> false",
    ),
    "a comment": ({"ETCD_NAME": "a"}, '# new\nETCD_NAME="a"', "changed"),
    "what is not for etcd": (
        {"ETCDOPS_STARTED_WITH": "0"},
        'ETCDOPS_STARTED_WITH="1"',
        "changed",
    ),
    "was empty": ({}, 'ETCD_NAME="a"', "changed"),
}


@pytest.mark.parametrize(("old", "new", "why"), CONF.values(), ids=CONF.keys())
def test_why_of_etcd_conf_names_the_settings(
    old: dict[str, str], new: str, why: str
) -> None:
    resource = File(paths.CONF, new.encode())
    facts = replace(at(resource, "file", sha256=OTHER), conf=old)
    assert resource.why(facts) == why


SHOWN = {
    User(): "user etcd",
    FOLDER: "/etc/etcd/ssl/",
    PEM: "/etc/etcd/ssl/server.pem",
    LINK: "/etc/etcd/ssl/server-key.pem -> server.pem",
    Release("3.6.16"): "/opt/etcd/3.6.16/",
    DaemonReload(): "systemctl daemon-reload",
    Enabled(): "systemctl enable etcd",
}


@pytest.mark.parametrize(("resource", "text"), SHOWN.items(), ids=SHOWN.values())
def test_change_is_shown_with_its_reason(resource: Resource, text: str) -> None:
    assert str(Change(resource, "new")) == f"{text}  (new)"


@pytest.mark.parametrize(
    ("version", "programs"), [("3.4.45", 2), ("3.5.0", 3), ("3.7.1", 3)]
)
def test_releases_include_etcdutl_from_3_5(version: str, programs: int) -> None:
    assert len(releases.binary_names(version)) == programs


UNIT, CONF_FILE = File(paths.UNIT, b"u"), File(paths.CONF, b"c")
ORDER: dict[str, tuple[list[Resource], HostFacts, list[Resource]]] = {
    "nothing wanted": ([], fresh(), []),
    "nothing to do": ([User(), DaemonReload()], fresh(has_user=True), []),
    "as wanted": ([User(), FOLDER, PEM], fresh(), [User(), FOLDER, PEM]),
    "what is there is left out": (
        [User(), FOLDER, PEM],
        fresh(has_user=True),
        [FOLDER, PEM],
    ),
    "a unit is reloaded": (
        [UNIT, Enabled()],
        fresh(),
        [UNIT, DaemonReload(), Enabled()],
    ),
    "etcd.conf is no unit": ([CONF_FILE], fresh(), [CONF_FILE]),
    "reload wanted, and no unit changed": (
        [CONF_FILE, DaemonReload()],
        fresh(),
        [CONF_FILE],
    ),
    "reload wanted and due": (
        [UNIT, DaemonReload()],
        fresh(unit=UnitFact(needs_reload=True)),
        [UNIT, DaemonReload()],
    ),
    "reload alone": (
        [DaemonReload()],
        fresh(unit=UnitFact(needs_reload=True)),
        [DaemonReload()],
    ),
}


@pytest.mark.parametrize(
    ("wanted", "facts", "changed"), ORDER.values(), ids=ORDER.keys()
)
def test_diff_keeps_the_order_and_reloads_changed_units(
    wanted: list[Resource], facts: HostFacts, changed: list[Resource]
) -> None:
    assert [change.resource for change in diff(wanted, facts)] == changed


def test_written_paths_lists_where_changes_write() -> None:
    """They are used to detect a read-only directory before anything is changed."""
    resources = (
        User(),
        Release("3.6.16"),
        Symlink("/usr/local/bin/etcd", "x"),
        Enabled(),
    )
    assert written_paths([]) == []
    assert written_paths([Change(DaemonReload(), "")]) == ["/opt"]
    assert written_paths([Change(resource, "") for resource in resources]) == [
        *(
            "/etc/passwd",
            "/opt/etcd/current",
            "/usr/local/bin/etcd",
            "/etc/systemd/system/etcd.service",
            "/opt",
        )
    ]
