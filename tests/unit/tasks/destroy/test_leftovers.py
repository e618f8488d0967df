"""The arguments that host-remains.sh receives, and how its report is parsed."""

from types import SimpleNamespace

import pytest

from etcdops import host_scripts
from etcdops.tasks.destroy import leftovers
from etcdops.tasks.destroy.leftovers import Leftovers
from tests.support.builders.cluster_state import NAMES, config

CONFIG = config(members=NAMES[:2])


def host(report: str = "") -> SimpleNamespace:
    """Return a host that prints ``report``; ``calls`` collects the arguments."""
    calls = []

    def run(*arguments):
        calls.append(arguments)
        return SimpleNamespace(stdout=report)

    return SimpleNamespace(member=CONFIG.member("etcd02"), run=run, calls=calls)


@pytest.mark.parametrize(
    ("function", "step"),
    [
        (leftovers.read, "list"),
        (leftovers.uninstall, "uninstall"),
        (leftovers.delete_data, "delete-data"),
    ],
)
def test_script_receives_the_directories_and_identity_of_the_cluster(
    function, step: str
) -> None:
    function(CONFIG, fake := host())
    assert fake.calls == [
        (
            host_scripts.HOST_REMAINS,
            step,
            "/srv/data2",
            "/var/backups/etcd",
            "etcd-cluster",
            "://192.0.2.11:2380\n://192.0.2.11:2379\n"
            "://192.0.2.12:2480\n://192.0.2.12:2479",
        )
    ]


@pytest.mark.parametrize(
    ("report", "expected"),
    [
        ("", Leftovers()),
        ("installed\t/a\ninstalled\t/b\n", Leftovers(installed=("/a", "/b"))),
        ("data\t/a\nforeign\t/b\n", Leftovers(data=("/a",), of_others=("/b",))),
        ("backups\t/a\nother\t/b\n", Leftovers(backups="/a", other="/b")),
        ("account\tetcd\n", Leftovers(account="etcd")),
    ],
)
def test_report_is_parsed_by_kind(report: str, expected: Leftovers) -> None:
    assert leftovers.read(CONFIG, host(report)) == expected
