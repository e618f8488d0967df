"""Which states of a host forbid a restart, and which of them a deploy repairs."""

from dataclasses import replace
from typing import Any

import pytest

from etcdops import paths
from etcdops.formats.etcd.why_down import WAL_FILE_SIZE
from etcdops.remote.hosts.effective_settings import EffectiveSettings
from etcdops.remote.hosts.preflight import restart_safety
from etcdops.remote.hosts.restart_state import MANAGER, DangerousSetting, RestartState
from tests.support.builders.cluster_state import ACTIVE, NAMES, serving, three

DATABASE = f"{paths.DATA_DIR}/member/snap/db"
DROP_IN = f"{paths.UNIT}.d/by-hand.conf"
RUNNING = {"name": "etcd02", "listen-peer-urls": "https://192.0.2.12:2380"}
USUAL = RestartState(
    data_dir=paths.DATA_DIR,
    wal_dir=paths.WAL_DIR,
    running=EffectiveSettings(RUNNING),
    settings=EffectiveSettings(RUNNING),
)
NO_START, DANGEROUS, LOST = "would-not-start", "dangerous-setting", "files-lost"


def state(settings: dict[str, str] | None = None, **known: Any) -> RestartState:
    """Return the state of etcd02, with ``settings`` edited since it started."""
    edited = EffectiveSettings(RUNNING | (settings or {}))
    return replace(USUAL, settings=edited, **known)


def forced(source: str, **known: Any) -> RestartState:
    return state(dangerous=(DangerousSetting("force-new-cluster", source),), **known)


def listening(port: str, **known: Any) -> RestartState:
    urls = {f"listen-{port}-urls": "https://192.0.2.99:2379"}
    return state(urls, foreign_addresses=("192.0.2.99",), **known)


def cluster_with(next_start: RestartState) -> Any:
    return three(serving, serving("etcd02", next_start=next_start))


# The state, its refusal kind, and whether a deploy removes the cause.
RISKS = {
    "forced in etcd.conf": (forced(paths.CONF), DANGEROUS, True),
    "forced in the unit": (forced(paths.UNIT), DANGEROUS, True),
    "forced in a drop-in": (forced(DROP_IN), DANGEROUS, False),
    "forced in an adopted unit": (forced(DROP_IN, kind="adopted"), DANGEROUS, True),
    "adopted, forced by systemd": (forced(MANAGER, kind="adopted"), DANGEROUS, False),
    "other data-dir": (state({"data-dir": "/srv"}), DANGEROUS, True),
    "overwritten": (state({"data-dir": "/srv"}, is_overwritten=True), DANGEROUS, True),
    "other wal-dir": (state({"wal-dir": "/srv"}), DANGEROUS, True),
    "second WAL": (state({"wal-dir": "/srv"}, second_wal="/srv"), DANGEROUS, False),
    "lost files": (state(lost=("log", "database")), LOST, False),
    "missing CA": (state(missing=(paths.PEER_CA,)), NO_START, True),
    "adopted, missing CA": (state(missing=("/ca",), kind="adopted"), NO_START, False),
    "masked": (state(is_masked=True), NO_START, False),
    "inaccessible CA": (state(denied=(paths.PEER_CA,)), NO_START, True),
    "adopted, inaccessible": (state(denied=("/ca",), kind="adopted"), NO_START, False),
    "inaccessible database": (state(denied=(DATABASE, paths.PEER_CA)), NO_START, False),
    "read-only": (state(read_only=paths.DATA_DIR, denied=(DATABASE,)), NO_START, False),
    "full disk": (
        state(free_bytes={"/data": WAL_FILE_SIZE, "/wal": WAL_FILE_SIZE - 1}),
        NO_START,
        False,
    ),
    "foreign client address": (listening("client"), NO_START, True),
    "foreign peer address": (listening("peer"), NO_START, True),
    "foreign metrics address": (listening("metrics"), NO_START, True),
    "flag and variable": (state(twice=("name",)), NO_START, False),
    "value with a unit": (state({"quota-backend-bytes": "8GB"}), NO_START, True),
    "invalid value": (state({"snapshot-count": "many"}), NO_START, True),
    "other name": (state({"name": "etcd09"}), NO_START, True),
}
HARMLESS = {
    "unchanged": USUAL,
    "same directories": state(
        {"data-dir": f"{paths.DATA_DIR}/", "wal-dir": paths.WAL_DIR}
    ),
    "linked WAL": state({"wal-dir": paths.LINKED_WAL_DIR}),
    "relative directory": state({"data-dir": "%S/etcd"}),
    "space for one WAL file": state(free_bytes={"/wal": WAL_FILE_SIZE}),
    "valid value": state({"snapshot-count": "5000"}),
    "corrected name": state(running=EffectiveSettings({"name": "etcd09"})),
    "value that etcd has accepted": state(
        {"snapshot-count": "many"},
        running=EffectiveSettings(RUNNING | {"snapshot-count": "many"}),
    ),
    "address that is only advertised": state(foreign_addresses=("192.0.2.99",)),
    "host that has moved": state(foreign_addresses=("192.0.2.12",)),
    "settings of an adopted member": state({"name": "etcd09"}, kind="adopted"),
    "settings of a stopped member": state(
        {"name": "etcd09"}, running=EffectiveSettings({})
    ),
}


@pytest.mark.parametrize(("next_start", "kind", "is_fixed"), RISKS.values(), ids=RISKS)
def test_risk_blocks_a_restart_unless_a_deploy_of_that_host_removes_it(
    next_start: RestartState, kind: str, is_fixed: bool
) -> None:
    def refusals(*deployed: str) -> list[tuple[str, str]]:
        found = restart_safety.unsafe_restart(cluster_with(next_start), NAMES, deployed)
        return [(refusal.host, refusal.kind) for refusal in found]

    assert refusals() == refusals("etcd01") == [("etcd02", kind)]
    assert refusals("etcd02") == ([] if is_fixed else [("etcd02", kind)])


@pytest.mark.parametrize(("next_start", "kind", "is_fixed"), RISKS.values(), ids=RISKS)
def test_only_a_risk_to_data_blocks_other_operations(
    next_start: RestartState, kind: str, is_fixed: bool
) -> None:
    facts = cluster_with(next_start)

    def blocks(check: Any, *arguments: Any) -> bool:
        return bool([*check(facts, *arguments)])

    endangers_data = kind != NO_START
    assert blocks(restart_safety.unsafe_restart, ["etcd01"]) is endangers_data
    assert blocks(restart_safety.data_at_risk, ["etcd02"]) is endangers_data
    assert not blocks(restart_safety.data_at_risk, ["etcd01"])
    assert blocks(restart_safety.dangerous_settings, ()) is (kind == DANGEROUS)
    assert not blocks(restart_safety.unsafe_restart, [])
    assert blocks(restart_safety.unsafe_reboot, ["etcd02"])
    if is_fixed:
        assert not blocks(restart_safety.data_at_risk, NAMES, NAMES)
        assert not blocks(restart_safety.dangerous_settings, NAMES)


@pytest.mark.parametrize("next_start", HARMLESS.values(), ids=HARMLESS)
def test_harmless_state_allows_a_restart(next_start: RestartState) -> None:
    assert restart_safety.of_hosts(cluster_with(next_start)) == []


def test_disabled_unit_blocks_only_a_reboot_of_its_host() -> None:
    facts = three(serving, serving("etcd02", unit=replace(ACTIVE, enabled="disabled")))
    (refusal,) = restart_safety.unsafe_reboot(facts, NAMES)
    assert (refusal.host, refusal.kind) == ("etcd02", NO_START)
    assert "`inv start`" in refusal.hint
    assert [*restart_safety.unsafe_reboot(facts, ["etcd01"])] == []
    assert [*restart_safety.unsafe_restart(facts, NAMES)] == []


@pytest.mark.parametrize(
    ("name", "problem", "advice"),
    [
        ("other data-dir", "changed to /srv", "set data_dir"),
        ("overwritten", "another tool", "docs/adopt.md"),
        ("full disk", "/wal", "--set-aside`"),
        ("lost files", "write-ahead log and database", "`inv status`"),
        ("value with a unit", "=8GB", "`inv deploy`"),
        ("missing CA", paths.PEER_CA, "`inv deploy`"),
        ("masked", "masked", "`systemctl unmask etcd`; then `inv deploy`"),
        ("inaccessible CA", paths.PEER_CA, "`inv deploy`"),
        (
            "inaccessible database",
            DATABASE,
            f"chown -R etcd: {paths.DATA_DIR}/ {paths.WAL_DIR}/",
        ),
        ("read-only", paths.DATA_DIR, "`inv replace-member etcd02 ADDRESS`"),
        ("other name", "etcd09", "`inv deploy`"),
    ],
)
def test_refusal_names_the_problem_and_its_remedy(
    name: str, problem: str, advice: str
) -> None:
    (refusal,) = restart_safety.unsafe_restart(cluster_with(RISKS[name][0]), NAMES)
    assert problem in refusal.message
    assert advice in refusal.hint


def test_deploy_is_not_advised_for_a_file_of_an_adopted_member() -> None:
    facts = cluster_with(RISKS["adopted, missing CA"][0])
    (refusal,) = restart_safety.unsafe_restart(facts, NAMES)
    assert "inv deploy" not in refusal.hint


def test_full_disk_can_be_told_from_other_obstacles() -> None:
    (risk,) = restart_safety.of_hosts(cluster_with(RISKS["full disk"][0]))
    assert risk.reason.kind == restart_safety.DISK_FULL
