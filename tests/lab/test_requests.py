"""A cluster whose CA keeps its key: requests from here, and answers from openssl, as
the CA of a company gives them."""

from __future__ import annotations

import subprocess
from pathlib import Path

import pytest

from tests.hosts import Hosts, Project
from tests.lab.certificates import issued, shown
from tests.lab.conftest import NewProject
from tests.lab.gateway import Gateway
from tests.phrases import phrase

SIGN = (
    "openssl x509 -req -in {} -CA {} -CAkey {} -days 300 -copy_extensions copyall"
    " -out {}"
)


def sign(project: Project, ca: Path) -> list[str]:
    """Answer each request as ``gen-server-cert --requests`` says, and return which
    there were."""
    requests = sorted((project.folder / "pki").rglob("*.csr"))
    for request in requests:
        answer(request, request.with_suffix(".pem"), ca)
    return [str(request.relative_to(project.folder / "pki")) for request in requests]


def answer(request: Path, to: Path, ca: Path) -> None:
    """Sign one request, with the names and usages that it asks for."""
    words = SIGN.format(request, ca / "ca.pem", ca / "ca-key.pem", to).split()
    subprocess.run(words, check=True, capture_output=True, timeout=60)


@pytest.mark.slow
def test_a_company_signs_the_certificates(
    project: NewProject, hosts: Hosts, tmp_path: Path
) -> None:
    """First all of them, later those of a member that gets another name, and that of an
    application."""
    new, ca = project(), tmp_path / "company"
    ca.mkdir()
    make = (
        "openssl req -x509 -newkey rsa:2048 -nodes -days 999 -subj /CN=company -keyout"
        " ca-key.pem -out ca.pem"
    )
    subprocess.run(make.split(), cwd=ca, check=True, capture_output=True, timeout=60)
    pki = new.folder / "pki"
    pki.mkdir()
    (pki / "ca.pem").write_bytes((ca / "ca.pem").read_bytes())
    new.refuses(2, "gen-server-cert --requests")
    new.inv("gen-server-cert", "--requests").ok()
    # the members have a CA of their own, whose key is here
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
    folder = pki / "clients/shop"
    folder.mkdir(parents=True)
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
    answer(tmp_path / "csr", folder / "client.pem", ca)
    new.inv("client.add", "shop", "--prefix=/shop/", f"--csr={tmp_path / 'csr'}").ok()
    (tmp_path / "key").rename(folder / "client-key.pem")
    assert Gateway(folder).put("/shop/a") == ""
