"""Read the certificates and CAs that a member uses, wherever its host keeps them."""

from collections.abc import Mapping
from dataclasses import dataclass

from etcdops import host_scripts
from etcdops.formats.etcd import runtime
from etcdops.formats.etcd.runtime import Runtime
from etcdops.remote.hosts.probe import Probe
from etcdops.remote.hosts.script_report import Report, parse_conf


@dataclass(frozen=True)
class MemberCertificates:
    """A member's files by role: server, peer, client, ca or peer-ca."""

    runtime: Runtime
    paths: Mapping[str, str]
    pems: Mapping[str, bytes]


def _parse(report: Report) -> MemberCertificates:
    paths = {}
    pems = {}
    for name, text in report.texts("in_use").items():
        role, path = name.split(":", 1)
        paths[role] = path
        pems[role] = text.encode()
    record = parse_conf(report.texts("record").get("adopted", ""))
    return MemberCertificates(runtime.parse(record), paths, pems)


CERTIFICATES = Probe(_parse, host_scripts.MEMBER_CERTIFICATES)
