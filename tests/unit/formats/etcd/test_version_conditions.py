"""Version conditions are ranges in one package, so they cover a new minor release."""

import ast
import re
from collections.abc import Callable

import pytest

from etcdops.formats.etcd import releases, upgrade_path
from etcdops.formats.etcd.upgrade_path import VersionStep
from etcdops.paths import PACKAGE
from tests.support.releases import UNSUPPORTED

VERSION_LITERAL = re.compile(r"'3\.\d+[.\d]*'|\(3, \d+(, \d+)?\)")
# The other directories have protobuf field numbers and Patroni's versions.
ALLOWED = ("formats/etcd/", "formats/kubernetes/", "tasks/applications/patroni/")
VERSIONS = ("3.4.45", "3.5.0", "3.5.37", "3.6.0", "3.7.0", UNSUPPORTED)


def test_only_formats_etcd_names_etcd_versions() -> None:
    found = [
        f"{file}:{node.lineno}"
        for file in PACKAGE.rglob("*.py")
        if not str(file.relative_to(PACKAGE)).startswith(ALLOWED)
        for node in ast.walk(ast.parse(file.read_text()))
        if isinstance(node, ast.Constant | ast.Tuple)
        and VERSION_LITERAL.fullmatch(ast.unparse(node))
    ]
    assert not found, "state the condition as a range in formats/etcd/releases.py"


@pytest.mark.parametrize(
    ("predicate", "since"),
    [
        (releases.has_etcdutl, "3.5.0"),
        (releases.supports_arm64, "3.5.0"),
        (releases.logs_json_by_default, "3.5.0"),
        (releases.logs_slow_requests, "3.5.0"),
        (releases.hashes_passwords_before_wal, "3.5.0"),
        (releases.saves_index_of_rejected_requests, "3.5.0"),
        (releases.checks_wal_for_v2_keys, "3.5.37"),
        (releases.is_recommended, "3.6.0"),
        (releases.rejects_api_v2, "3.6.0"),
        (releases.stops_members_marked_removed, "3.6.0"),
    ],
)
def test_predicate_holds_for_all_later_releases(
    predicate: Callable[[str], bool], since: str
) -> None:
    assert (*filter(predicate, VERSIONS),) == VERSIONS[VERSIONS.index(since) :]


def test_only_the_step_to_a_release_with_a_change_is_affected_by_it() -> None:
    steps = [*map(VersionStep, VERSIONS, VERSIONS[1:], strict=False)]
    assert [step.end for step in steps if step.changes_auth_entries] == ["3.5.0"]
    assert [step.end for step in steps if step.drops_api_v2] == ["3.6.0"]


@pytest.mark.parametrize("minor", releases.SUPPORTED_MINORS[1:])
def test_every_minor_release_has_a_minimum_upgrade_source(minor: str) -> None:
    assert minor in upgrade_path.MIN_UPGRADE_SOURCE, (
        f"read etcd's upgrade guide for {minor}, and add the oldest release that it"
        " allows to MIN_UPGRADE_SOURCE in formats/etcd/upgrade_path.py"
    )
