"""Reproduce the errors in docs/etcd-errors.md with a real etcd, section by section."""

import re
import shutil
import signal
import subprocess
from collections.abc import Callable, Iterator, Mapping
from contextlib import closing, contextmanager
from datetime import UTC, datetime, timedelta
from http.client import HTTPConnection
from pathlib import Path

import pytest

from etcdops.paths import ROOT
from etcdops.pki.ca import CA, LeafRequest
from etcdops.tasks.clients.application import PROGRAMS
from tests.support.cluster.releases import unpack
from tests.support.hosts import VERSION, install
from tests.support.kubernetes.kubernetes_cluster import download
from tests.support.local_etcd import dead_folder
from tests.support.local_etcd.plain_etcd import ENV, Member, until
from tests.support.ports import free_port

pytestmark = pytest.mark.slow

PAGE = (ROOT / "docs/etcd-errors.md").read_text()
# The error texts under each heading, except those marked with †.
TEXTS = {
    section.partition("\n")[0]: texts
    for section in PAGE.split("\n## ")
    if (texts := re.findall(r"(?m)^\| `([^`]+)` \|", section))
}
# The program and the first error text in each row about applications.
OF_CLIENTS = re.findall(r"(?m)^\| ([a-z][^|`]*) \| `([^`]+)`", PAGE)
NewMembers = Callable[..., list[Member]]


@pytest.fixture(scope="module")
def programs(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return unpack(VERSION, tmp_path_factory.mktemp("programs"))


@pytest.fixture
def new_members(programs: Path, tmp_path: Path) -> Iterator[NewMembers]:
    """Yield a factory for the members of one cluster, and stop them afterward."""
    members: list[Member] = []

    def make(count: int, *flags: str) -> list[Member]:
        members.extend(Member(programs, tmp_path / f"m{n}") for n in range(count))
        peers = ",".join(f"{one.directory.name}={one.peer_url}" for one in members)
        for member in members:
            name = f"--name={member.directory.name}"
            member.flags = (name, f"--initial-cluster={peers}", *flags)
        return members

    yield make
    for member in members:
        member.stop()


def started(members: list[Member]) -> list[Member]:
    for member in members:
        member.start()
    return [member.ready() for member in members]


def leader_first(members: list[Member]) -> list[Member]:
    def follows(member: Member) -> bool:
        status = member.ready().ctl("endpoint", "status", "--write-out=fields")
        own, leader = re.findall(r'"(?:MemberID|Leader)" : (\d+)', status)
        return own != leader

    return sorted(members, key=follows)


@contextmanager
def paused(member: Member) -> Iterator[None]:
    member.process.send_signal(signal.SIGSTOP)
    yield
    member.process.send_signal(signal.SIGCONT)


def read(member: Member, seconds: float, headers: Mapping[str, str] = {}) -> str:
    """Send one read over plain HTTP, without the delays and retries of etcdctl."""
    address = member.url.partition("//")[2]
    with closing(HTTPConnection(address, timeout=seconds)) as connection:
        try:
            connection.request("POST", "/v3/kv/range", '{"key": "YQ=="}', headers)
            return connection.getresponse().read().decode()
        except OSError:  # callers provoke timeouts and TLS errors, then read etcd's log
            return ""


def refused_requests(new_members: NewMembers) -> Iterator[str]:
    (member,) = started(new_members(1, "--quota-backend-bytes=3000000"))
    for value in "123":
        member.ctl("put", "/a", value)
    member.ctl("compact", "3")
    yield member.ctl("get", "/a", "--rev=2")
    yield member.ctl("get", "/a", "--rev=1000")
    yield member.ctl("put", "/a", stdin="x" * 1_800_000)
    yield member.ctl("put", "/a", stdin="x" * 5_000_000)
    yield member.ctl("put", "/a", "1", "--lease=1234")
    puts = "".join(f"put /{number} x\n" for number in range(129))
    yield member.ctl("txn", stdin=f"\n{puts}\n\n")
    yield until("Error", lambda: member.ctl("put", "/a", stdin="x" * 1_000_000))
    for name in ("root", "guest"):
        member.ctl("user", "add", f"{name}:secret")
    member.ctl("user", "grant-role", "root", "root")
    member.ctl("auth", "enable")
    yield member.ctl("get", "/a")
    yield member.ctl("get", "/a", "--user=root:wrong", "--dial-timeout=20s")
    yield member.ctl("get", "/a", "--user=guest:secret", "--dial-timeout=20s")
    yield read(member, 20, {"Authorization": "expired.1"})


def lost_quorum(new_members: NewMembers) -> Iterator[str]:
    members = started(new_members(2))

    def write_alone() -> str:
        """Write to the leader before it notices that it has lost its quorum."""
        leader, follower = leader_first(members)
        with paused(follower):
            return leader.ctl("put", "/a", "1", seconds=10)

    yield until("request timed out", write_alone)
    survivor, other = members
    other.stop()
    yield survivor.ctl("put", "/a", "1", seconds=1)
    yield until("no leader", lambda: survivor.ctl("endpoint", "status"))


def paused_leader(new_members: NewMembers) -> Iterator[str]:
    members = started(new_members(3))

    def pause(seconds: float) -> str:
        leader, follower, _ = leader_first(members)
        with paused(leader):
            answer = read(follower, seconds)
        return answer + "".join(member.said() for member in members)

    yield until("heartbeat on time", lambda: pause(0.5))  # too short for an election
    yield until("leader changed", lambda: pause(20))


def damaged_member(new_members: NewMembers) -> Iterator[str]:
    members = started(new_members(3, "--snapshot-count=5"))
    *_, member = leader_first(members)
    until("saved snapshot", lambda: member.ctl("put", "/a", "good") + member.said())
    member.ctl("put", "/a", "the last one")
    member.stop()
    data = member.directory / "data"
    (data / "member/snap/db").unlink()
    yield member.last_lines()

    (wal,) = data.glob("member/wal/*.wal")
    wal.write_bytes(wal.read_bytes().replace(b"good", b"evil"))
    yield member.last_lines()

    flags = member.flags
    for state in ("new", "existing"):
        shutil.rmtree(data)
        member.flags = (*flags, f"--initial-cluster-state={state}")
        yield member.last_lines()

    shutil.rmtree(data)
    alone = f"--initial-cluster={member.directory.name}={member.peer_url}"
    member.flags = (*flags, alone)
    yield until("mismatch", member.start().said)


def with_tls(new_members: NewMembers) -> tuple[Member, Path, Path, Path]:
    """Return a running member, its CA, a valid certificate and an expired one."""
    (member,) = new_members(1)
    now = datetime.now(UTC)
    day = timedelta(days=1)
    ca = CA.create("test", "ecdsa-p256", 9 * day, now - 3 * day)
    request = LeafRequest("server", "test")
    authority = member.directory / "ca.pem"
    authority.write_bytes(ca.certificate_pem)
    valid = member.directory / "valid.pem"
    valid.write_bytes(ca.issue(request, "ecdsa-p256", day, now).pem)
    expired = member.directory / "expired.pem"
    expired.write_bytes(ca.issue(request, "ecdsa-p256", day, now - 2 * day).pem)
    member.flags += (f"--cert-file={valid}", f"--key-file={valid}")
    member.flags += (f"--trusted-ca-file={authority}", "--client-cert-auth")
    member.url = member.url.replace("http:", "https:")
    return member.start(), authority, valid, expired


def dead_single_member(new_members: NewMembers) -> Iterator[str]:
    (member,) = started(new_members(1, "--snapshot-count=5"))
    until("saved snapshot", lambda: member.ctl("put", "/a", "1") + member.said())
    member.ctl("put", "/last/", "value 17" * 200)
    member.process.terminate()  # flushes this key to the database
    member.process.wait(60)
    data = member.directory / "data"
    whole = data.rename(member.directory / "whole")

    def lose_snap_files_of_an_old_member(data: Path) -> None:
        dead_folder.lose_snap_files(data)
        wal = dead_folder.wal_in(data)
        wal.rename(wal.with_name(f"{1:016x}-{3:016x}.wal"))

    for damage in (
        dead_folder.zero_a_page,
        dead_folder.lose_meta_pages,
        dead_folder.spoil_freelist,
        dead_folder.cut_database,
        dead_folder.lose_database,
        lose_snap_files_of_an_old_member,
        dead_folder.damage_wal,
    ):
        shutil.copytree(whole, data)
        damage(data)
        yield member.last_lines()
        shutil.rmtree(data)


def wrong_certificates(new_members: NewMembers) -> Iterator[str]:
    member, authority, valid, expired = with_tls(new_members)

    def put(pair: Path, *flags: str) -> str:
        files = (f"--cert={pair}", f"--key={pair}")
        return member.ctl("put", "/a", "1", *files, *flags, seconds=2)

    until("OK", lambda: put(valid, f"--cacert={authority}"))
    read(member, 5)
    yield put(valid)  # this client does not trust the CA
    put(expired, f"--cacert={authority}")
    yield member.said()


CAUSES = {
    "A request is refused": refused_requests,
    "A request gets no answer": lost_quorum,
    "The cluster is slow": paused_leader,
    "A member does not start or join": damaged_member,
    "The only member does not start": dead_single_member,
    "TLS fails": wrong_certificates,
}


@pytest.mark.parametrize("heading", sorted({*TEXTS, *CAUSES}))
def test_etcd_prints_each_documented_error(
    new_members: NewMembers, heading: str
) -> None:
    said = "\n".join(CAUSES[heading](new_members))
    for text in TEXTS[heading]:
        pattern = re.sub(r"\bN\b", "[0-9a-f]+", re.escape(text))
        assert re.search(pattern, said), text


def test_binary_contains_the_errors_that_are_not_reproduced(programs: Path) -> None:
    binary = (programs / "etcd").read_bytes()
    texts = re.findall(r"`([^`]+)` †", PAGE)
    assert texts
    assert [text for text in texts if text.encode() not in binary] == []


def output_of(*argv: object) -> str:
    words = [*map(str, argv)]
    done = subprocess.run(words, capture_output=True, text=True, env=ENV, timeout=120)
    return done.stdout + done.stderr


def missing_texts(program: str, said: str) -> list[str]:
    texts = [text for name, text in OF_CLIENTS if name == program]
    assert texts
    return [text for text in texts if text not in said]


def test_curl_and_etcdctl_print_the_documented_errors(new_members: NewMembers) -> None:
    assert {re.split(r"\W", name)[0] for name, _ in OF_CLIENTS} == {*PROGRAMS}
    install(["curl"])
    member, authority, valid, expired = with_tls(new_members)
    curl = ("curl", "-sS", f"{member.url}/version")
    trusting = (*curl, "--cacert", authority)
    until("etcdserver", lambda: output_of(*trusting, "--cert", valid))
    member.url = member.url.replace("https:", "http:")
    said = output_of(*curl) + output_of("curl", "-sS", member.url)
    said += until("alert", lambda: output_of(*trusting))
    said += until("alert", lambda: output_of(*trusting, "--cert", expired))
    assert missing_texts("env: curl", said) == [], said
    said = until("server preface", lambda: member.ctl("get", "/a", seconds=2))
    assert missing_texts("env: etcdctl, Go", said) == [], said


@pytest.mark.third_party
def test_api_server_prints_the_documented_errors(new_members: NewMembers) -> None:
    member, _, valid, _ = with_tls(new_members)
    said = output_of(
        download() / "kube-apiserver",
        *(f"--etcd-servers={member.url}", f"--cert-dir={member.directory}"),
        *(f"--etcd-certfile={valid}", f"--etcd-keyfile={valid}"),
        *("--bind-address=127.0.0.1", f"--secure-port={free_port()}"),
        *("--advertise-address=192.0.2.1", "--service-account-issuer=test"),
        f"--service-account-key-file={valid}",
        f"--service-account-signing-key-file={valid}",
    )
    assert missing_texts("kubernetes", said) == [], said
