"""The lifetimes, expiry dates and CA keys that adopt finds."""

import ssl
import subprocess
import sys
from datetime import timedelta
from typing import Any

import pytest
from cryptography.hazmat.primitives.serialization import Encoding

from etcdops.config.load import parse_config
from etcdops.pki.read_certificate import to_pem
from etcdops.tasks.adopt import certificates, config_yaml
from etcdops.tasks.adopt.config_yaml import ExistingConfig
from etcdops.tasks.adopt.running_etcd import RunningMember
from tests.support.builders.certificates import IS_CA, certificate
from tests.support.builders.cluster_state import NAMES, config
from tests.support.builders.keystore import DAY, NOW, YEAR
from tests.unit.tasks.adopt.found_etcd import _CA, FILE, FILES, NEW, SSL, running

WITH_COMMENT = "pki:\n  dir: keys  # mine\n"


def three(**known: Any) -> list[RunningMember]:
    return [running(name, **known) for name in NAMES]


def files_lasting(lifetime: timedelta) -> dict[str, bytes]:
    """Return a member's files, with a certificate from a one-year CA."""
    leaf = certificate("CN=etcd", issuer="CN=ca", lifetime=lifetime)
    return FILES | {
        f"{SSL}/ca.pem": to_pem([certificate("CN=ca", IS_CA)]),
        f"{SSL}/server.pem": to_pem([leaf]),
    }


@pytest.mark.parametrize(
    ("found", "old", "leaf", "ca"),
    [
        (90 * DAY, "", 10 * YEAR, 10 * YEAR),
        (YEAR, "pki: {ca_lifetime: 365d}\n", YEAR, YEAR),
        (YEAR + timedelta(minutes=5), NEW, YEAR, 10 * YEAR),
        (10 * YEAR, "", 10 * YEAR, 10 * YEAR),
        (100 * YEAR, WITH_COMMENT, 100 * YEAR, 100 * YEAR),
        (10 * YEAR, "pki: {leaf_lifetime: 30d}\n", 30 * DAY, 10 * YEAR),
    ],
    ids=["short", "short CA", "existing file", "the guide", "Kubespray", "configured"],
)
def test_lifetime_is_shortened_only_by_the_operator(
    found: timedelta, old: str, leaf: timedelta, ca: timedelta
) -> None:
    cluster = three(files=files_lasting(found)), config(uniform=True).members
    text, new = config_yaml.describe(ExistingConfig(FILE, old), *cluster)
    assert (new.pki.leaf_lifetime, new.pki.ca_lifetime) == (leaf, ca)
    assert parse_config(text, FILE) == new and old in text
    assert config_yaml.describe(ExistingConfig(FILE, text), *cluster)[0] == text


def test_lifetime_from_init_does_not_shorten_longer_certificates() -> None:
    old = ExistingConfig(FILE, "pki: {leaf_lifetime: 87600h}\n")
    running = three(files=files_lasting(100 * YEAR))
    _, new = config_yaml.describe(old, running, config(uniform=True).members)
    assert new.pki.leaf_lifetime == 100 * YEAR


@pytest.mark.parametrize(("lifetime", "left"), [(10 * YEAR, YEAR), (DAY, DAY)])
def test_kept_certificate_expires_no_later_than_its_ca(
    lifetime: timedelta, left: timedelta
) -> None:
    found = certificates.find(three(files=files_lasting(lifetime)), {}, NOW)
    assert set(found.kept.values()) == {NOW + left}


def test_every_copy_of_the_ca_key_is_found() -> None:
    (ca,) = certificates.find(three(keys={"/ca.key": _CA.key_pem}), {}, NOW).cas
    assert ca.key_locations == [f"{name}:/ca.key" for name in NAMES]


def test_unusual_ca_loads_without_a_warning() -> None:
    """Use a new interpreter, because pytest replaces the warning filters."""
    der = certificate("O=USA", IS_CA).public_bytes(Encoding.DER)
    organization, country = bytes.fromhex("060355040a"), bytes.fromhex("0603550406")
    pem = ssl.DER_cert_to_PEM_cert(der.replace(organization, country))
    load = (
        "import sys, etcdops.cli.tasks; from etcdops.pki.ca import CA;"
        " print(CA.load(sys.stdin.buffer.read(), None).issuers[0].subject)"
    )
    loaded = subprocess.run(
        [sys.executable, "-c", load],
        input=pem,
        capture_output=True,
        text=True,
        check=False,
    )
    assert (loaded.stdout, loaded.stderr) == ("<Name(C=USA)>\n", "")
