"""Certificates from an external CA, with openssl signing the requests."""

import subprocess
from pathlib import Path

import pytest

from tests.support.clients.gateway import Gateway
from tests.support.cluster.certificates import issued, shown
from tests.support.hosts import Hosts, Project
from tests.support.phrases import phrase
from tests.support.projects import NewProject

SIGN = (
    "openssl x509 -req -in {} -CA {} -CAkey {} -days 300 -copy_extensions copyall"
    " -out {}"
)


def sign(project: Project, ca: Path) -> list[str]:
    """Sign all requests of ``gen-server-cert --requests``, and return their paths."""
    requests = sorted((project.directory / "pki").rglob("*.csr"))
    for request in requests:
        sign_request(request, request.with_suffix(".pem"), ca)
    return [str(request.relative_to(project.directory / "pki")) for request in requests]


def sign_request(request: Path, to: Path, ca: Path) -> None:
    """Sign a request with the names and key usages that it specifies."""
    words = SIGN.format(request, ca / "ca.pem", ca / "ca-key.pem", to).split()
    subprocess.run(words, check=True, capture_output=True, timeout=60)


@pytest.mark.slow
def test_external_ca_signs_member_and_client_certificates(
    project: NewProject, hosts: Hosts, tmp_path: Path
) -> None:
    """Sign the initial requests, then an added member name, then an application."""
    new, ca = project(), tmp_path / "company"
    ca.mkdir()
    make = (
        "openssl req -x509 -newkey rsa:2048 -nodes -days 999 -subj /CN=company -keyout"
        " ca-key.pem -out ca.pem"
    )
    subprocess.run(make.split(), cwd=ca, check=True, capture_output=True, timeout=60)
    pki = new.directory / "pki"
    pki.mkdir()
    (pki / "ca.pem").write_bytes((ca / "ca.pem").read_bytes())
    new.refuses(2, "gen-server-cert --requests")
    new.inv("gen-server-cert", "--requests").ok()
    # The peer CA's key is local, so peer certificates need no requests.
    assert len(sign(new, ca)) == 7
    new.inv("deploy").ok()
    new.healthy()
    new.config["members"][1]["names"] = ["second.example.org"]
    new.write()
    new.inv("gen-server-cert", "--requests").ok()
    before = shown(new)
    assert sign(new, ca) == ["members/etcd02/server.csr"]
    new.inv("distribute").ok()
    hosts.eventually(lambda: shown(new) == issued(new) != before)
    new.healthy()
    assert new.inv("deploy").ok().lines[0].startswith(phrase("nothing to do"))
    new.inv("client.add", "shop", "--prefix=/shop/").failed(2, "ca-key.pem")
    directory = pki / "clients/shop"
    directory.mkdir(parents=True)
    request = (
        "req -new -newkey rsa:2048 -nodes -subj /CN=shop -addext"
        " extendedKeyUsage=clientAuth -keyout key -out csr"
    )
    subprocess.run(
        ["openssl", *request.split()],
        cwd=tmp_path,
        check=True,
        capture_output=True,
        timeout=60,
    )
    sign_request(tmp_path / "csr", directory / "client.pem", ca)
    new.inv(
        "client.add",
        "shop",
        "--prefix=/shop/",
        f"--csr={tmp_path / 'csr'}",
        "--unenforced",
    ).ok()
    (tmp_path / "key").rename(directory / "client-key.pem")
    assert Gateway(directory).put("/shop/a") == ""
