"""keys, get, put and del: errors, arguments and escaping."""

import base64
import io
import json
import shutil
import subprocess
import threading
from collections.abc import Callable
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from unittest.mock import Mock, call

import pytest

from etcdops import paths
from etcdops.errors import (
    CommandTimeout,
    ConnectionLost,
    HostError,
    OpsError,
    Refused,
    Unreachable,
    UsageError,
)
from etcdops.formats.etcd.key_format import KeyValue
from etcdops.remote import ssh
from etcdops.remote.cluster import cluster_etcdctl
from etcdops.remote.cluster.key_client import KeyClient
from etcdops.remote.runs.run import Run
from etcdops.remote.ssh import CommandResult
from etcdops.tasks.keys import etcdctl_task, key_tasks
from etcdops.tasks.keys.history.historical_keys import read_document
from tests.support.builders.cluster_state import config
from tests.support.builders.runs import build_run
from tests.support.fakes.fleet import Answer, EtcdctlFleet, ended, run_of
from tests.support.fakes.hosts import FakeHosts
from tests.support.fakes.task_steps import given_run

pytestmark = pytest.mark.linux

LOST = ConnectionLost(
    "the connection was lost while a command was running", hint="look", host="etcd01"
)
SLOW = CommandTimeout("no answer within 5 s", hint="limit", host="etcd01")


@pytest.mark.parametrize(
    ("answer", "code"),
    [
        (ended('{"level":"warn"}\nError: context deadline exceeded'), 1),
        (ended("Error: etcdserver: request timed out"), 1),
        (
            ended(
                "Error: etcdserver: request timed out, possibly due to previous leader"
                " failure"
            ),
            1,
        ),
        (
            ended(
                "Error: rpc error: code = Unavailable desc = error reading from"
                " server: EOF"
            ),
            1,
        ),
        (LOST, 4),
        (SLOW, 4),
    ],
)
@pytest.mark.parametrize(
    "write",
    [
        lambda run: key_tasks.put(run, "/a b", "1"),
        lambda run: key_tasks.delete(run, "/a b"),
    ],
)
def test_error_says_that_a_write_may_have_happened(
    answer: Answer, code: int, write: Callable[[Run], None]
) -> None:
    with pytest.raises(OpsError) as caught:
        write(run_of(EtcdctlFleet(answer)))
    assert caught.value.message.endswith(" may or may not have happened")
    assert caught.value.hint == "to check: `inv get '/a b'`"
    assert caught.value.exit_code == code


def test_uncertain_write_hint_uses_hex_only_if_needed() -> None:
    def hint(write: Callable[[Run], None]) -> str:
        with pytest.raises(OpsError) as caught:
            write(run_of(EtcdctlFleet(LOST)))
        return caught.value.hint

    assert (
        hint(lambda run: key_tasks.put(run, "00ff", "1", in_hex=True))
        == "to check: `inv get 00ff --hex`"
    )
    assert (
        hint(lambda run: key_tasks.put(run, "2f61", "1", in_hex=True))
        == "to check: `inv get /a`"
    )


def test_timed_out_write_error_omits_the_etcdctl_log() -> None:
    said = ssh.CommandKilled(
        "stopped, because it took longer than 30 s",
        '{"level":"warn"}\n{"level":"warn"}\n',
        hint="",
    )
    said.host = "etcd01"
    with pytest.raises(OpsError) as caught:
        key_tasks.put(run_of(EtcdctlFleet(said)), "/a", "1")
    assert caught.value.exit_code == HostError.exit_code
    assert (
        caught.value.message
        == "stopped, because it took longer than 30 s; the put may or may not have"
        " happened"
    )


AWAY = Unreachable("no answer within 10 s", host="etcd01")


@pytest.mark.parametrize(
    ("fleet", "code"),
    [
        (EtcdctlFleet(ended("Error: etcdserver: mvcc: database space exceeded")), 1),
        (EtcdctlFleet(ended("Error: etcdserver: permission denied")), 1),
        (EtcdctlFleet(ended(""), AWAY), 4),
    ],
    ids=["no space", "permission", "no host answers"],
)
def test_definite_write_failure_is_not_reported_as_uncertain(
    fleet: EtcdctlFleet, code: int
) -> None:
    with pytest.raises(OpsError) as caught:
        key_tasks.put(run_of(fleet), "/a", "1")
    assert "may or may not" not in str(caught.value)
    assert caught.value.exit_code == code


@pytest.mark.parametrize(
    ("text", "warned"), [(b"secret\n", True), (b"secret", False), (b"a\nb\n", False)]
)
def test_put_warns_about_a_trailing_newline(
    text: bytes,
    warned: bool,
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
) -> None:
    monkeypatch.setattr("sys.stdin", io.TextIOWrapper(io.BytesIO(text)))
    monkeypatch.setattr(KeyClient, "send", lambda *_: {"header": {"revision": 5}})
    key_tasks.put(run_of(EtcdctlFleet(ended(""))), "/a", "-")
    assert ("the value ends with a newline" in capsys.readouterr().err) is warned


def test_endless_value_is_refused_before_any_host_is_contacted(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    with Path("/dev/zero").open() as endless:
        monkeypatch.setattr("sys.stdin", endless)
        with pytest.raises(UsageError, match="larger than 32 MiB"):
            key_tasks.put(run_of(EtcdctlFleet(LOST)), "/a", "-", "1h")


def test_put_shows_the_key_as_it_was_written(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    """Paths in docs/ are rewritten in messages, but not in the user's own text."""
    monkeypatch.setattr(KeyClient, "send", lambda *_: {"header": {"revision": 5}})
    key_tasks.put(run_of(EtcdctlFleet(ended(""))), "docs/runbook.md", "1")
    assert capsys.readouterr().out == "docs/runbook.md set at revision 5\n"


def test_empty_ttl_is_a_usage_error() -> None:
    """An unset variable in a script must not create a key that never expires."""
    with pytest.raises(UsageError, match="--ttl must be a duration"):
        key_tasks.put(run_of(EtcdctlFleet(ended(""))), "/a", "1", "")


def test_uncertain_put_with_a_lease_hints_at_get(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(key_tasks, "_grant_lease", lambda *_: "7")
    with pytest.raises(OpsError) as caught:
        key_tasks.put(run_of(EtcdctlFleet(LOST)), "/a", "1", "1h")
    assert caught.value.hint == "to check: `inv get /a`"


def test_json_output_marks_keys_with_a_lease(
    monkeypatch: pytest.MonkeyPatch, capsys: Any
) -> None:
    """Otherwise, restore-keys would write them as keys that never expire."""
    stored = [KeyValue(b"/a", b"1", 5), KeyValue(b"/leader", b"me", 6, lease=77)]
    monkeypatch.setattr(KeyClient, "read", lambda *_: iter(stored))
    run = run_of(EtcdctlFleet(ended("")))
    run.json = True
    key_tasks.get_all(run, "/")
    assert json.loads(capsys.readouterr().out) == [
        {"key": "/a", "value": "1"},
        {"key": "/leader", "value": "me", "lease": True},
    ]


@pytest.mark.parametrize("prefix", ["user", "put", "/a"])
def test_watch_ends_with_the_connection(
    monkeypatch: pytest.MonkeyPatch, prefix: str
) -> None:
    """The prefix must not be mistaken for an etcdctl subcommand."""
    scripts: list[str] = []

    def run_etcdctl(*_: Any, script: str, **__: Any) -> Any:
        scripts.append(script)
        return SimpleNamespace(rc=0)

    monkeypatch.setattr(etcdctl_task, "choose_host", lambda run: "etcd01")
    monkeypatch.setattr(etcdctl_task, "run_etcdctl", run_etcdctl)
    etcdctl_task.watch(run_of(EtcdctlFleet(ended(""))), prefix)
    assert scripts == [cluster_etcdctl.LONG_RUNNING]


@pytest.mark.parametrize(
    ("is_terminal", "shown"),
    [
        (True, "PUT\n/\\x1b[31mü\n\\x07\\xff\n".encode()),
        (False, b"PUT\n/\x1b[31m\xc3\xbc\n\x07\xff\n"),
    ],
)
def test_watch_escapes_only_for_a_terminal(
    monkeypatch: pytest.MonkeyPatch, is_terminal: bool, shown: bytes
) -> None:
    def run_etcdctl(*_: Any, relay: Any, **__: Any) -> Any:
        relay[0](b"PUT\n/\x1b[31m\xc3")
        relay[0](b"\xbc\n\x07\xff\n")
        return SimpleNamespace(rc=0)

    stdout = SimpleNamespace(buffer=io.BytesIO(), isatty=lambda: is_terminal)
    monkeypatch.setattr(etcdctl_task, "choose_host", lambda run: "etcd01")
    monkeypatch.setattr(etcdctl_task, "run_etcdctl", run_etcdctl)
    monkeypatch.setattr(etcdctl_task.sys, "stdout", stdout)
    etcdctl_task.watch(run_of(EtcdctlFleet(ended(""))), "/")
    assert stdout.buffer.getvalue() == shown


@pytest.mark.parametrize("get", [key_tasks.get, key_tasks.get_all])
def test_negative_revision_is_a_usage_error(get: Callable[..., None]) -> None:
    with pytest.raises(UsageError, match="such as 4711, not -1"):
        get(run_of(EtcdctlFleet(ended(""))), "/a", -1)


def test_json_output_round_trips_text_and_warns_about_binary(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    run = Run(Path("config.yaml"), json=True)
    path = tmp_path / "keys.json"
    key_tasks.show_all(run, [KeyValue(b"/a", rb"C:\x86\tool", 1)], in_hex=False)
    said = capsys.readouterr()
    path.write_text(said.out)
    assert read_document(path, False)[b"/a"].value == rb"C:\x86\tool"
    assert not said.err
    key_tasks.show_all(run, [KeyValue(b"/a", b"C:\x86", 1)], in_hex=False)
    assert "1 key with binary data" in capsys.readouterr().err


TOO_LARGE = "Error: rpc error: code = ResourceExhausted desc = "  # etcdctl's own limit


@pytest.mark.parametrize(
    ("said", "hint"),
    [
        (
            "Error: etcdserver: mvcc: database space exceeded",
            "to free space: `inv space`",
        ),
        ("Error: etcdserver: request is too large", "max-request-bytes"),
        (
            f"{TOO_LARGE}trying to send message larger than max (3145746 vs. 2097152)",
            "require etcd 3.6",
        ),
    ],
)
def test_put_error_hint_suggests_a_remedy(said: str, hint: str) -> None:
    with pytest.raises(OpsError) as caught:
        key_tasks.put(run_of(EtcdctlFleet(ended(said))), "/a", "1")
    assert hint in caught.value.hint


def test_read_error_hints_at_status() -> None:
    with pytest.raises(OpsError) as caught:
        key_tasks.get(
            run_of(EtcdctlFleet(ended("Error: context deadline exceeded"))), "/a"
        )
    assert (caught.value.message, caught.value.hint) == (
        "context deadline exceeded",
        "`inv status`",
    )


@pytest.mark.parametrize(
    ("prefix", "after", "expected"),
    [
        (b"", b"", (b"\0", b"\0")),
        (b"/a/", b"", (b"/a/", b"/a0")),
        (b"/a/", b"/a/7", (b"/a/7\0", b"/a0")),
        (b"/a/", b"/", (b"/a/", b"/a0")),  # before the prefix, so it has no effect
        (b"", b"/a", (b"/a\0", b"\0")),
        (b"a\xff", b"", (b"a\xff", b"b")),
        (b"\xff\xff", b"", (b"\xff\xff", b"\0")),
    ],
)
def test_key_range_covers_the_prefix_after_the_given_key(
    prefix: bytes, after: bytes, expected: tuple[bytes, bytes]
) -> None:
    assert key_tasks._key_range(prefix, after) == expected


@pytest.mark.parametrize(
    ("limit", "after", "asked", "listed", "rest"),
    [
        (0, "", [3, 3, 3], "abcdefgh", 0),
        (0, "e", [3], "fgh", 0),
        (2, "", [2], "ab", 6),
        (3, "", [3], "abc", 5),
        (7, "", [3, 3, 1], "abcdefg", 1),
        (100, "", [3, 3, 3], "abcdefgh", 0),
        (0, "h", [3], "", 0),
    ],
)
def test_keys_are_listed_in_pages(
    limit: int,
    after: str,
    asked: list[int],
    listed: str,
    rest: int,
    monkeypatch: pytest.MonkeyPatch,
    capsys: Any,
) -> None:
    sizes, revisions = [], []

    def answer(
        client: KeyClient, command: str, first: bytes, end: bytes
    ) -> dict[str, Any]:
        revisions.append(command.partition("--rev=")[2])
        sizes.append(size := int(command.split()[2].removeprefix("--limit=")))
        names = [name for name in "abcdefgh" if name.encode() >= first]
        page = [
            {"key": base64.b64encode(name.encode()).decode()} for name in names[:size]
        ]
        header = {"revision": 40 + len(sizes)}
        return {"header": header, "kvs": page, "count": len(names)} if page else {}

    monkeypatch.setattr(key_tasks, "PAGE_SIZE", 3)
    monkeypatch.setattr(KeyClient, "send", answer)
    run = run_of(EtcdctlFleet(ended("")))
    key_tasks.keys(run, "", limit, after)
    shown = capsys.readouterr()
    assert (sizes, "".join(shown.out.split())) == (asked, listed)
    assert revisions == ["0", *["41"] * len(asked[1:])]
    assert (f"{rest} more; " in shown.err, f"--after={listed[-1:]}" in shown.err) == (
        bool(rest),
        bool(rest),
    )
    run.json = True
    key_tasks.keys(run, "", limit, after)
    assert json.loads(capsys.readouterr().out) == {
        "keys": list(listed),
        "count": len(listed) + rest,
    }


def test_paging_hint_uses_hex_for_a_binary_key(
    monkeypatch: pytest.MonkeyPatch, capsys: Any
) -> None:
    page = {"kvs": [{"key": base64.b64encode(b"a\xff").decode()}], "count": 2}
    monkeypatch.setattr(KeyClient, "send", lambda *_, **__: page)
    key_tasks.keys(run_of(EtcdctlFleet(ended(""))), "", 1)
    assert (
        "--limit=0 shows all, --hex --after=61ff shows the next ones"
        in capsys.readouterr().err
    )
    key_tasks.keys(run_of(EtcdctlFleet(ended(""))), "a", 1)
    assert (
        "--hex --prefix=61 --after=61ff shows the next ones" in capsys.readouterr().err
    )
    key_tasks.keys(run_of(EtcdctlFleet(ended(""))), "", 1, in_hex=True)
    assert (
        "--limit=0 shows all, --after=61ff shows the next ones"
        in capsys.readouterr().err
    )


@pytest.mark.parametrize("text", ["/a", "2f6", "0x2f"])
def test_key_that_is_not_hexadecimal_is_refused(text: str) -> None:
    with pytest.raises(UsageError, match="not a sequence of hexadecimal bytes"):
        key_tasks.get(run_of(EtcdctlFleet(ended(""))), text, in_hex=True)


@pytest.fixture
def requests(monkeypatch: pytest.MonkeyPatch) -> list[tuple[Any, ...]]:
    """Return the requests sent to a fake etcd that has three keys in every range."""
    sent: list[tuple[Any, ...]] = []

    def answer(client: KeyClient, command: str, *operands: bytes) -> dict[str, Any]:
        sent.append((command.split()[0], *operands, "--prefix" in command))
        return {"count": 3, "deleted": 3}

    monkeypatch.setattr(KeyClient, "send", answer)
    return sent


def test_prefix_delete_needs_confirmation(
    requests: list[tuple[Any, ...]], capsys: Any
) -> None:
    run = run_of(EtcdctlFleet(ended("")))
    with pytest.raises(Refused, match="This deletes 3 keys with the prefix /a/"):
        key_tasks.delete(run, "/a/", prefix=True)
    assert requests == [("get", b"/a/", True)]
    run.yes = True
    key_tasks.delete(run, "/a/", prefix=True)
    assert requests[1:] == [("get", b"/a/", True), ("del", b"/a/", True)]
    assert "3 deleted" in capsys.readouterr().out


@pytest.mark.parametrize("prefix", [True, False])
def test_dry_run_deletes_nothing(
    requests: list[tuple[Any, ...]], prefix: bool, capsys: Any
) -> None:
    run = run_of(EtcdctlFleet(ended("")))
    run.dry_run = True
    key_tasks.delete(run, "/a/", prefix=prefix)
    assert [verb for verb, *_ in requests] == ["get"]
    assert ("inv keys --prefix=/a/" in capsys.readouterr().err) is prefix


def test_json_plan_has_the_number_of_keys_to_delete(
    requests: list[tuple[Any, ...]], capsys: Any
) -> None:
    run = run_of(EtcdctlFleet(ended("")))
    run.dry_run = run.json = True
    key_tasks.delete(run, "/a/", prefix=True)
    document = json.loads(capsys.readouterr().out)
    assert document["plan"] == ["delete 3 keys with the prefix /a/"]


def test_an_empty_prefix_deletes_nothing(requests: list[tuple[Any, ...]]) -> None:
    run = run_of(EtcdctlFleet(ended("")))
    run.yes = True
    with pytest.raises(UsageError, match="it matches every key"):
        key_tasks.delete(run, "", prefix=True)
    assert requests == []


def test_host_without_etcdctl_hints_at_deploy(tmp_path: Path) -> None:
    (tmp_path / "sh").symlink_to("/bin/sh")
    done = subprocess.run(
        ["sh", "-c", cluster_etcdctl.ONCE.text],
        env={"PATH": str(tmp_path)},
        capture_output=True,
        text=True,
    )
    assert (done.returncode, done.stdout) == (127, "")
    with pytest.raises(OpsError) as caught:
        key_tasks.put(run_of(EtcdctlFleet(ended(done.stderr, 127))), "/a", "1")
    assert (str(caught.value), caught.value.hint) == (
        "nothing is deployed here; inv deploy",
        "",
    )


def test_etcdctl_of_an_adopted_host_is_found(tmp_path: Path) -> None:
    fake = tmp_path / "opt" / "etcdctl"
    fake.parent.mkdir()
    fake.write_text('#!/bin/sh\necho "it says $*"\n')
    fake.chmod(0o755)
    record = tmp_path / "adopted.conf"
    record.write_text(f"UNIT=other.service\nBIN_DIR={fake.parent}\n")
    (tmp_path / "sed").symlink_to(shutil.which("sed") or "/bin/sed")
    argv = [
        "/bin/sh",
        "-c",
        cluster_etcdctl.ONCE.text.replace(paths.ADOPTED, str(record)),
        "etcdops",
        "get",
        "/a",
    ]
    done = subprocess.run(
        argv, env={"PATH": str(tmp_path)}, capture_output=True, text=True
    )
    assert (done.returncode, done.stdout) == (0, "it says get /a\n")


def test_arguments_reach_etcdctl_unchanged(tmp_path: Path) -> None:
    fake = tmp_path / "etcdctl"
    fake.write_text('#!/bin/sh\nfor word; do printf "[%s]" "$word"; done\n')
    fake.chmod(0o755)
    argv = [
        "/bin/sh",
        "-c",
        cluster_etcdctl.ONCE.text,
        "etcdops",
        "put",
        "a  b",
        "$HOME",
    ]
    done = subprocess.run(
        argv, env={"PATH": str(tmp_path)}, capture_output=True, text=True
    )
    assert done.stdout == "[put][a  b][$HOME]"


@pytest.mark.parametrize(
    ("setting", "command", "limit"),
    [
        ("", "txn", ""),
        ("ETCD_MAX_REQUEST_BYTES=10485760", "txn", "11010048"),
        ("ETCD_MAX_REQUEST_BYTES=9", "get", ""),
    ],
)
def test_etcdctl_request_limit_follows_the_server_setting(
    tmp_path: Path, setting: str, command: str, limit: str
) -> None:
    fake = tmp_path / "etcdctl"
    fake.write_text("#!/bin/sh\necho $ETCDCTL_MAX_REQUEST_BYTES\n")
    fake.chmod(0o755)
    environment = {
        "PATH": str(tmp_path),
        "environment": f"ETCD_NAME=etcd01\n{setting}\n",
    }
    words = [
        "/bin/sh",
        "-c",
        cluster_etcdctl.ONCE.text,
        "etcdops",
        "--endpoints=x",
        command,
        "--write-out=json",
    ]
    done = subprocess.run(words, env=environment, capture_output=True, text=True)
    assert done.stdout.strip() == limit


def test_request_returns_the_etcd_response() -> None:
    said = {
        "succeeded": True,
        "responses": [{"Response": {"response_put": {"header": {"revision": 7}}}}],
    }
    answer = CommandResult(0, json.dumps(said), "", 0.0)
    assert KeyClient(run_of(EtcdctlFleet(answer))).send("put", b"/a", b"1") == {
        "header": {"revision": 7}
    }


@pytest.mark.parametrize(
    "said",
    [
        "",
        "[]",
        '{"responses":[]}',
        '{"succeeded":true}',
        '{"responses":[{"Response":{}}]}',
    ],
)
def test_unexpected_output_is_an_error(said: str) -> None:
    with pytest.raises(OpsError, match="etcdctl exited with code 0"):
        key_tasks.get(run_of(EtcdctlFleet(CommandResult(0, said, "", 0.0))), "/a")


@pytest.mark.parametrize(
    ("answers", "chosen"),
    [((None, 1, 0), "etcd03"), ((0, 0, 0), "etcd01"), ((1, 1, None), "etcd01")],
    ids=["one is off", "all answer", "nobody can commit"],
)
def test_choose_host_does_not_wait_for_an_unresponsive_host(
    monkeypatch: pytest.MonkeyPatch, answers: tuple[int | None, ...], chosen: str
) -> None:
    """None stands for a host that is off, so connecting to it takes a long time."""
    settings, end = config(), threading.Event()

    def host(name: str, rc: int | None) -> SimpleNamespace:
        def run(*words: object, **how: object) -> CommandResult:
            if rc is None:
                end.wait(0.2 if chosen == "etcd01" else 30)
                raise Unreachable("no answer", host=name)
            return CommandResult(rc, "", "", 0.0)

        return SimpleNamespace(name=name, is_connected=False, run_with_credentials=run)

    monkeypatch.setattr(cluster_etcdctl, "STAGGER_DELAY", 0.01)
    monkeypatch.setattr(cluster_etcdctl.health_gate, "require_quorum", lambda run: None)
    fleet = ssh.Fleet(settings.members, settings.ssh, Path, ask=None)
    fleet._hosts = {
        name: host(name, rc) for name, rc in zip(settings.names, answers, strict=True)
    }  # type: ignore
    assert cluster_etcdctl.choose_host(run_of(fleet)) == chosen  # type: ignore[arg-type]
    end.set()


def test_keys_are_read_in_pages_of_about_the_same_size(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """Pages have fewer keys when the values are large."""
    stored = [
        KeyValue(f"/{number:04}".encode(), b"x" * (10 if number < 150 else 1000), 1)
        for number in range(400)
    ]
    limits = []

    def answer(
        client: KeyClient, command: str, first: bytes, end: bytes
    ) -> dict[str, Any]:
        assert command.endswith("--rev=41" if limits else "--rev=0")
        limits.append(limit := int(command.split()[1].removeprefix("--limit=")))
        matching = [pair for pair in stored if first <= pair.key < end]
        page = [
            {
                "key": base64.b64encode(pair.key).decode(),
                "value": base64.b64encode(pair.value).decode(),
                "mod_revision": 1,
            }
            for pair in matching[:limit]
        ]
        header = {"revision": 40 + len(limits)}
        return {"header": header, "kvs": page, "more": len(matching) > limit}

    monkeypatch.setattr(KeyClient, "send", answer)
    monkeypatch.setattr("etcdops.remote.cluster.key_client.PAGE_SIZE", 2000)
    assert list(KeyClient(run_of(EtcdctlFleet(ended("")))).read(b"/", b"0")) == stored
    assert limits[:3] == [100, 200, 2]


@pytest.mark.parametrize("again", ["secret", "secrte"])
def test_a_new_password_is_not_shown_while_it_is_typed(
    monkeypatch: pytest.MonkeyPatch, again: str
) -> None:
    """etcdctl has no terminal on the host, so it cannot hide the input itself."""
    typed = iter(["secret", again])
    sent: list[Any] = []

    def run_etcdctl(run: Run, name: str, words: Any, stdin: Any, **_: Any) -> Any:
        sent.extend([words, stdin])
        return SimpleNamespace(rc=0)

    monkeypatch.setattr("sys.stdin", SimpleNamespace(isatty=lambda: True))
    monkeypatch.setattr(etcdctl_task, "getpass", lambda prompt: next(typed))
    monkeypatch.setattr(etcdctl_task, "choose_host", lambda run: "etcd01")
    monkeypatch.setattr(etcdctl_task, "run_etcdctl", run_etcdctl)
    run = Run(Path("config.yaml"), words=("user", "passwd", "root"))
    if again == "secret":
        assert etcdctl_task.etcdctl(run) == 0
        words = ["user", "passwd", "root", "--interactive=false"]
        assert sent == [words, b"secret\n"]
    else:
        with pytest.raises(UsageError, match="the passwords are empty or do not match"):
            etcdctl_task.etcdctl(run)


def test_survivor_waiting_for_its_peers_is_reported_as_no_quorum(
    fake_hosts: FakeHosts,
) -> None:
    """After a restart, the survivor does not even report that it has no leader."""
    etcdctl = """case "$*" in
        *txn*) sleep 20 ;;
        *) echo 'Error: context deadline exceeded' >&2; exit 1 ;;
    esac"""
    fake_hosts["etcd01"].program("etcdctl", etcdctl)
    fake_hosts["etcd01"].put("/etc/systemd/system/etcd.service")
    fake_hosts["etcd02"].is_reachable = fake_hosts["etcd03"].is_reachable = False
    with pytest.raises(
        OpsError, match=r"no quorum: .* etcd02: no .* etcd03: no answer"
    ):
        key_tasks.get(fake_hosts.run(), "/a")


@pytest.mark.parametrize("dry_run", [False, True])
@pytest.mark.parametrize("matches", [0, 1])
@pytest.mark.parametrize("prefix", [False, True])
def test_delete_sends_and_reports_exactly_the_given_key(
    monkeypatch: pytest.MonkeyPatch, prefix: bool, matches: int, dry_run: bool
) -> None:
    """etcd omits a count of zero from its response."""
    run = build_run(
        dry_run=dry_run, ui=Mock(), announce=Mock(), confirm=Mock(), emit=Mock()
    )
    client = Mock()
    client.send.return_value = {"count": 1, "deleted": 1} if matches else {}
    monkeypatch.setattr(key_tasks, "KeyClient", given_run(run, lambda: client))
    key_tasks.delete(run, "2f61", prefix=prefix, in_hex=True)
    flag = " --prefix" * prefix
    assert client.send.mock_calls == [
        *[call(f"get --keys-only --limit=1{flag}", b"/a")] * (prefix or dry_run),
        *[call(f"del{flag}", b"/a")] * (not dry_run),
    ]
    run.announce.assert_called_once_with(key_tasks.KeyEdit(b"/a", is_prefix=prefix))
    assert run.confirm.called == bool(prefix and matches and not dry_run)
    document, show = run.emit.call_args.args
    assert (document["key"], document["deleted"]) == ("2f61", 0 if dry_run else matches)
    warnings = [one.args[0] for one in run.ui.warn.call_args_list]
    assert [("2f61" in text, "inv keys" in text) for text in warnings] == (
        [] if matches or dry_run else [(True, not prefix)]
    )
    if dry_run:
        assert document["plan"][0].startswith(f"delete {matches} key")
        show()
        run.ui.data.assert_called_once_with(*document["plan"])
