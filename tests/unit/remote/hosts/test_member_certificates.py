"""The host script that reports a member's certificates."""

import subprocess
from pathlib import Path

import pytest

from etcdops import paths
from etcdops.formats.etcd.runtime import MANAGED_UNIT, AdoptedUnit
from etcdops.pki.ca import CA
from etcdops.remote.hosts.member_certificates import CERTIFICATES
from etcdops.remote.hosts.script_report import Report
from tests.support.builders.keystore import NOW, YEAR


@pytest.mark.parametrize("is_key_first", [False, True])
def test_adopted_members_certificate_is_reported_without_its_key(
    tmp_path: Path, is_key_first: bool
) -> None:
    pair = CA.create("etcd", "ecdsa-p256", YEAR, NOW)
    parts = [pair.certificate_pem, pair.key_pem or b""]
    file = tmp_path / "cert:key.pem"
    file.write_bytes(b"".join(parts[::-1] if is_key_first else parts).rstrip())
    record = tmp_path / "adopted.conf"
    record.write_text(f"UNIT=etcd.service\nCERTIFICATE={file}\n")
    script = CERTIFICATES.program.text.replace(paths.ADOPTED, str(record))
    output = subprocess.check_output(["sh", "-uc", script], text=True)
    found = CERTIFICATES.parse(Report(output))
    assert found.pems == {"server": pair.certificate_pem}
    assert found.paths == {"server": str(file)}
    assert isinstance(found.runtime, AdoptedUnit)


def test_member_without_an_adoption_record_is_ours() -> None:
    assert CERTIFICATES.parse(Report("")).runtime == MANAGED_UNIT
