"""A real etcd, running on loopback, prints the texts in ``etcd.messages``."""

import contextlib
import os
import re
import shutil
import time
import urllib.request
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest

from etcdops.formats.etcd import messages
from etcdops.pki.ca import CA, LeafRequest
from tests.support.cluster.releases import unpack
from tests.support.fake_journal import service_with_journal
from tests.support.hosts import OLD, VERSION
from tests.support.local_etcd.plain_etcd import ENV, Member, free_url, until

# etcd's messages change only between releases, and dev.releases runs this for each.
pytestmark = pytest.mark.slow

MIB = 1 << 20


@pytest.fixture(scope="module")
def programs(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return unpack(VERSION, tmp_path_factory.mktemp("programs"))


@pytest.fixture(scope="module")
def member(
    programs: Path, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[Member]:
    """A member whose history is compacted to revisions 3 and 4."""
    new = (
        Member(
            programs,
            tmp_path_factory.mktemp("member") / "one",
            "--quota-backend-bytes=20000000",
        )
        .start()
        .ready()
    )
    for value in "123":
        new.ctl("put", "/a", value)
    new.ctl("compact", "3")
    yield new
    new.stop()


ANSWERS: dict[str, Callable[[Member], str]] = {
    messages.IS_COMPACTED: lambda member: member.ctl("get", "/a", "--rev=2"),
    messages.IS_FUTURE_REVISION: lambda member: member.ctl("get", "/a", "--rev=1000"),
    messages.REQUEST_IS_TOO_LARGE: lambda member: member.ctl(
        "put", "/a", stdin="x" * (MIB * 7 // 4)
    ),
    messages.MESSAGE_IS_TOO_LARGE: lambda member: member.ctl(
        "put", "/a", stdin="x" * (MIB * 3)
    ),
    messages.USER_NOT_FOUND: lambda member: member.ctl("user", "get", "nobody"),
    "lease not found": lambda member: member.ctl("lease", "revoke", "1234"),
}


@pytest.mark.parametrize("text", ANSWERS)
def test_error_response_matches(member: Member, text: str) -> None:
    assert re.search(text, ANSWERS[text](member))


def test_full_quota_message_matches(member: Member) -> None:
    """This must be the last test that writes to ``member``."""
    said = ""
    for number in range(30):
        said = member.ctl("put", f"/{number}", stdin="x" * MIB)
        if "OK" not in said:
            break
    assert messages.QUOTA_IS_FULL in said


def test_authentication_errors_match(programs: Path, tmp_path: Path) -> None:
    member = Member(programs, tmp_path / "one").start().ready()
    try:
        for name in ("root", "guest"):
            member.ctl("user", "add", f"{name}:secret")
        member.ctl("user", "grant-role", "root", "root")
        member.ctl("auth", "enable")
        assert messages.NO_USER in member.ctl("get", "/a")
        assert messages.WRONG_PASSWORD in member.ctl("--user=root:wrong", "get", "/a")
        assert messages.PERMISSION_DENIED in member.ctl(
            "--user=guest:secret", "get", "/a"
        )
    finally:
        member.stop()


def test_certificate_without_a_user_message_matches(tmp_path: Path) -> None:
    """etcd 3.6 and later report USER_NOT_FOUND instead."""
    now, day = datetime.now(UTC), timedelta(days=1)
    ca = CA.create("test", "ecdsa-p256", day, now)
    authority, pair = tmp_path / "ca.pem", tmp_path / "pair.pem"
    authority.write_bytes(ca.certificate_pem)
    pair.write_bytes(
        ca.issue(LeafRequest("server", "nobody"), "ecdsa-p256", day, now).pem
    )
    older = unpack(OLD, tmp_path / "programs")
    member = Member(
        older, tmp_path / "one", f"--trusted-ca-file={authority}", "--client-cert-auth"
    )
    member.flags += (f"--cert-file={pair}", f"--key-file={pair}")
    member.url = member.url.replace("http:", "https:")
    files = (f"--cacert={authority}", f"--cert={pair}", f"--key={pair}")
    member.start()
    try:
        until("is healthy", lambda: member.ctl(*files, "endpoint", "health"))
        member.ctl(*files, "user", "add", "root:secret")
        member.ctl(*files, "user", "grant-role", "root", "root")
        member.ctl(*files, "auth", "enable")
        assert messages.CERTIFICATE_USER_NOT_FOUND in member.ctl(*files, "defrag")
    finally:
        member.stop()


def test_membership_errors_match(programs: Path, tmp_path: Path) -> None:
    first, second = (
        Member(programs, tmp_path / "one").start().ready(),
        Member(programs, tmp_path / "two"),
    )
    data, members = (
        second.directory / "data",
        f"--initial-cluster=default={first.peer_url},two={second.peer_url}",
    )
    try:
        assert "connection refused" in second.ctl("get", "/a", seconds=1)
        first.ctl("member", "add", "two", "--learner", f"--peer-urls={second.peer_url}")
        (id_,) = re.findall(
            r"^(\w+), unstarted", first.ctl("member", "list"), re.MULTILINE
        )
        assert messages.IS_NOT_IN_SYNC in first.ctl("member", "promote", id_)
        second.flags = (
            "--name=two",
            "--initial-cluster-state=existing",
            f"{members},three={free_url()}",
        )
        assert re.search(messages.MEMBER_MISMATCH, second.last_lines())
        second.flags = (
            "--name=two",
            "--initial-cluster-state=existing",
            f"--initial-advertise-peer-urls={(other := free_url())}",
            members.replace(second.peer_url, other),
        )
        assert re.search(messages.MEMBER_MISMATCH, second.last_lines())
        second.flags = ("--name=two", "--initial-cluster-state=existing", members)
        second.start()
        until("not supported for learner", lambda: second.ctl("get", "/a"))
        second.stop()
        shutil.copytree(data, tmp_path / "old")
        second.start()
        for value in range(5):
            first.ctl("put", "/a", str(value))
        # The Raft index would be a moving target, because the learner announces itself.
        status = ("endpoint", "status", "--write-out=json")
        until('"revision":6,', lambda: second.ctl(*status))
        second.stop()
        shutil.move(data, tmp_path / "new")
        shutil.move(tmp_path / "old", data)
        assert re.search(messages.WAL_TRUNCATED, second.last_lines())
        shutil.rmtree(data)
        shutil.move(tmp_path / "new", data)
        second.start()
        until("promoted", lambda: first.ctl("member", "promote", id_))
        second.stop()
        assert messages.TIMED_OUT in first.ctl("put", "/a", "1", seconds=1)
    finally:
        first.stop()
        second.stop()


@contextlib.contextmanager
def two_members(programs: Path, directory: Path) -> Iterator[tuple[Member, Member]]:
    first, second = (
        Member(programs, directory / "one"),
        Member(programs, directory / "two"),
    )
    members = f"--initial-cluster=default={first.peer_url},two={second.peer_url}"
    first.flags, second.flags = (members,), ("--name=two", members)
    first.start()
    second.start()
    try:
        yield first.ready(), second.ready()
    finally:
        first.stop()
        second.stop()


def test_lost_data_message_matches(programs: Path, tmp_path: Path) -> None:
    with two_members(programs, tmp_path) as (_, second):
        second.stop()
        shutil.rmtree(second.directory / "data")
        assert messages.MEMBER_LOST_ITS_DATA in second.last_lines()


def test_diverged_data_message_matches(programs: Path, tmp_path: Path) -> None:
    with two_members(programs, tmp_path) as (_, second):
        second.ctl("put", "/a", "the truth")
        database = second.directory / "data/member/snap/db"
        until("the truth", lambda: database.read_text(errors="replace"))
        second.stop()
        database.write_bytes(database.read_bytes().replace(b"the truth", b"The truth"))
        second.flags += ("--feature-gates=InitialCorruptCheck=true",)
        assert messages.DATA_INCONSISTENT in second.last_lines()


@pytest.mark.parametrize(
    ("version", "of_others"),
    [("3.4.23", "error reading from server"), (VERSION, "transport is closing")],
)
def test_errors_without_quorum_match(
    tmp_path: Path, version: str, of_others: str
) -> None:
    """The member loses its peer, then its leader, and is finally killed."""
    with (
        two_members(unpack(version, tmp_path / "programs"), tmp_path) as (
            first,
            second,
        ),
        ThreadPoolExecutor() as pool,
    ):
        second.stop()
        said = first.ctl(
            "member", "add", "three", "--learner", "--peer-urls=http://127.0.0.1:1"
        )
        said += first.ctl("put", "/a", "1", seconds=10)
        said += first.ctl("member", "promote", "1", seconds=10)
        last = pool.submit(first.ctl, "put", "/a", "1")
        # Nothing signals that the request is pending, so allow time for it to arrive.
        time.sleep(1)
        first.stop()
        said += last.result() + first.ctl("put", "/a", "1")
    texts = f"{messages.UNCERTAIN}|{messages.IS_NOT_READY}".split("|")
    assert [text for text in texts if text not in said] == [of_others]


# Messages that etcd logs before it exits.

SETTINGS = {
    "address already in use": lambda member: (f"--listen-peer-urls={member.url}",),
    "cannot assign requested address": lambda _: (
        "--listen-peer-urls=http://192.0.2.1:2380",
    ),
    "not defined": lambda _: ("--no-such-flag=1",),
    "failed to verify flags": lambda _: ("--election-timeout=10",),
}


@pytest.mark.parametrize("text", SETTINGS)
def test_invalid_setting_message_matches(
    programs: Path, member: Member, tmp_path: Path, text: str
) -> None:
    assert (
        text in Member(programs, tmp_path / "two", *SETTINGS[text](member)).last_lines()
    )


def test_unknown_variable_message_matches(
    programs: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setitem(ENV, "ETCD_FANCY", "1")
    member = Member(
        programs, tmp_path / "one", "--listen-peer-urls=http://192.0.2.1:2380"
    )
    assert "unrecognized environment variable" in member.last_lines()


def cut(path: Path, size: int) -> None:
    os.truncate(path, size)


def overwrite(path: Path, start: int, data: bytes) -> None:
    with path.open("r+b") as file:
        file.seek(start)
        file.write(data)


def overwrite_both_metas(database: Path) -> None:
    """Corrupt the transaction ID in both meta pages."""
    for page in (0, 4096):
        overwrite(database, page + 16 + 48, b"\xff" * 8)


DAMAGES: dict[str, Callable[[Path], None]] = {
    "the database is shorter than a page": lambda data: cut(data / "snap/db", 100),
    "the first pages of the database": lambda data: overwrite(
        data / "snap/db", 0, b"x" * 8192
    ),
    "the database ends early": lambda data: cut(data / "snap/db", 8192),
    "the database ends in the middle of the data": lambda data: cut(
        data / "snap/db", 32768
    ),
    "zeroed pages": lambda data: overwrite(data / "snap/db", 8192, bytes(100_000)),
    "pages of the database": lambda data: overwrite(
        data / "snap/db", 8192, b"x" * 100_000
    ),
    "a record of the log": lambda data: overwrite(
        next((data / "wal").glob("*.wal")), 20_000, b"damage"
    ),
    "the beginning of the log": lambda data: overwrite(
        next((data / "wal").glob("*.wal")), 0, b"x" * 64
    ),
    "the type of a record of the log": lambda data: overwrite(
        next((data / "wal").glob("*.wal")), 8, b"\x07"
    ),
    "both lists of the first pages": lambda data: overwrite_both_metas(
        data / "snap/db"
    ),
}


@pytest.mark.parametrize("damage", DAMAGES)
def test_damaged_data_message_matches(
    programs: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, damage: str
) -> None:
    """The log is filtered as for status, with the long stack trace of a large host."""
    monkeypatch.setitem(ENV, "GOMAXPROCS", "64")
    member = Member(programs, tmp_path / "one").start().ready()
    for value in range(5):
        member.ctl("put", f"/{value}", stdin="x" * 10_000)
    member.stop()
    (member.directory / "data").chmod(0o755)
    DAMAGES[damage](member.directory / "data/member")
    service = service_with_journal(tmp_path, f"Starting etcd\n{member.last_lines()}")
    assert messages.is_damage(service.failure), service.failure


def test_incompatible_data_messages_match(programs: Path, tmp_path: Path) -> None:
    older = unpack(OLD, tmp_path / "programs")
    new = Member(programs, tmp_path / "new").start().ready()
    new.stop()
    new.programs = older
    assert messages.DATA_IS_NEWER in new.last_lines()
    old = Member(older, tmp_path / "old", "--enable-v2").start().ready()
    urllib.request.urlopen(
        urllib.request.Request(f"{old.url}/v2/keys/a", b"value=1", method="PUT")
    ).close()
    old.stop()
    old.programs, old.flags = programs, ()
    assert re.search(messages.HAS_V2_DATA, old.last_lines())
