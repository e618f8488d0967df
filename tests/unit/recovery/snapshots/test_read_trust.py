"""Which CAs and revocations a backup records if the hosts disagree."""

import base64
from unittest.mock import Mock

import pytest

from etcdops import paths
from etcdops.errors import Unreachable
from etcdops.pki import revocation
from etcdops.pki.extra_cas import fingerprints_in
from etcdops.recovery.snapshots.read_trust import READ_FILES, combine, read_trust
from etcdops.recovery.store.host_trust import HostTrust
from etcdops.remote.hosts.script_report import Report
from tests.support.builders.cluster_state import config
from tests.support.builders.keystore import NOW
from tests.support.builders.project_dirs import certificate
from tests.support.builders.runs import build_run
from tests.support.fakes.fleet import FakeFleet


def bundle(cas: str) -> bytes:
    """Return a CA file, without a final newline. Each letter stands for a CA."""
    return b"".join(certificate(ord(letter)) for letter in cas).rstrip()


def output(client: str, peer: str = "", crl: bytes = b"") -> str:
    """Return what ``READ_FILES`` prints on a host with these files."""
    files = {
        paths.CLIENT_CA: bundle(client),
        paths.PEER_CA: bundle(peer),
        paths.REVOKED: crl,
    }
    return "".join(
        f"{path}\t{base64.b64encode(content).decode()}\n"
        for path, content in files.items()
        if content
    )


def trust(cas: str, *revoked: str) -> HostTrust:
    return HostTrust(cas=sorted(fingerprints_in(bundle(cas))), revoked=revoked)


@pytest.mark.parametrize(
    ("hosts", "trusted"),
    [
        ([("a", "b")], "ab"),
        ([("a", ""), ("ab", "")], "ab"),
        ([("a", ""), ("a", ""), ("ab", "")], "a"),
        ([("a", ""), ("a", "b"), ("ab", "")], "ab"),
        ([("a", ""), ("a", ""), ("ab", "b")], "a"),
    ],
    ids=["both ports", "half", "minority", "majority", "twice on one host"],
)
def test_ca_counts_if_half_of_the_hosts_trust_it(hosts, trusted: str) -> None:
    assert combine([Report(output(*files)) for files in hosts]) == trust(trusted)


def test_revocation_counts_if_any_host_has_it() -> None:
    lists = [*(revocation.build_crl({n}, NOW) for n in (10, 11)), b"damaged", b""]
    reports = [Report(output("a", crl=crl)) for crl in lists]
    assert combine(reports) == trust("a", "A", "B")


def test_nothing_is_recorded_without_a_ca() -> None:
    assert combine([]) is None
    assert combine([Report(output("", crl=revocation.build_crl({1}, NOW)))]) is None


@pytest.mark.parametrize("tls", [False, True])
def test_hosts_without_a_report_do_not_outvote_the_others(tls: bool) -> None:
    def host(name: str) -> Mock:
        def run(*args: object) -> Mock:
            assert args == (READ_FILES, paths.CLIENT_CA, paths.PEER_CA, paths.REVOKED)
            if name == "down":
                raise Unreachable("no route")
            return Mock(stdout=output("a") if name == "deployed" else "")

        return Mock(run=run)

    run = build_run(config=config(tls=tls), fleet=FakeFleet(host))
    result = read_trust(run, ["deployed", "down", "new", "adopted"])
    assert result == (trust("a") if tls else None)
