"""Tests for the lines that --echo prints."""

import pytest

from etcdops import host_scripts
from etcdops.remote.ssh import echo
from etcdops.tasks.keys.etcdctl_task import mark_secrets


def test_line_has_host_variables_script_and_arguments():
    program = host_scripts.SERVICE.with_variables(WAIT=4, NAMES="a b")
    line = echo.describe(
        "etcd01", program, ["start", "two words", echo.HiddenArgument("x")]
    )
    assert line == "[etcd01] WAIT=4 NAMES='a b' service start 'two words' <hidden>"


@pytest.mark.parametrize(
    ("typed", "shown"),
    [
        ("member list", "member list"),
        ("--user root:pw get /a", "--user <hidden> get /a"),
        ("get /a --user=root:pw", "get /a <hidden>"),
        (
            "--user root --password pw get /a",
            "--user <hidden> --password <hidden> get /a",
        ),
        ("user add bob:pw", "user add <hidden>"),
        ("user add bob --new-user-password=pw", "user add bob <hidden>"),
        ("put --lease 1 /a pw", "put <hidden> <hidden> <hidden> <hidden>"),
        ("make-mirror --dest-user=bob:pw b:2379", "make-mirror <hidden> b:2379"),
        ("make-mirror --dest-password pw", "make-mirror --dest-password <hidden>"),
        ("elect job pw", "elect <hidden> <hidden>"),
        ("lock job login pw", "lock <hidden> <hidden> <hidden>"),
        ("watch /a -- login pw", "watch /a -- <hidden> <hidden>"),
    ],
)
def test_etcdctl_passwords_and_values_are_hidden(typed, shown):
    words = mark_secrets(typed.split())
    assert words == typed.split()
    assert echo.describe("m1", host_scripts.SERVICE, words) == f"[m1] service {shown}"
