"""Takeovers of hand-built installations, as their own clients experience them."""

import math
import re
import subprocess
from dataclasses import replace
from datetime import UTC, datetime, timedelta

import pytest

from etcdops.pki.ca import CA, LeafRequest
from etcdops.pki.read_certificate import inspect
from tests.support.builders.unusual_cas import CA_TRUE, EMPTY_NAMES, unusual_ca
from tests.support.cluster.adoption import unwrapped
from tests.support.hosts import NAMES, install
from tests.support.phrases import phrase
from tests.support.scenarios import guide
from tests.support.scenarios.installations import RELEASE, built, files_in
from tests.support.scenarios.layouts import ACCOUNT, LAYOUTS, shape

pytestmark = pytest.mark.slow
FIRST = NAMES[0]
HOME = "/opt/kube/client"
AS_CLIENT = f"setpriv --reuid={ACCOUNT} --regid={ACCOUNT} --init-groups"
LISTENERS = "ss -Hltnp | awk '/\"etcd\"/ { print $4 }' | sed 's/^\\*/0.0.0.0/'"
OLD_FILES = (
    "find /opt/etcd/ /etc/etcd/ssl -name member -prune -o -type f ! -name 'server*'"
    " -exec cksum {} + 2>/dev/null | cut -d ' ' -f 1"
)
FINDINGS = {
    "exposure": phrase("exposes its data"),
    "listener": phrase("locking out its clients"),
    "files": phrase("will no longer be able to read"),
}


def client_of(kind, endpoint="", password=""):
    command = kind.etcdctl(FIRST).replace(RELEASE, f"{AS_CLIENT} {HOME}")
    if endpoint:
        command = f"{AS_CLIENT} {HOME}/etcdctl --endpoints={endpoint}"
    return f"{command} --user=root:{password}" if password else command


def fits_on_a_screen(done):
    text = done.stderr + done.stdout
    print(text)
    rows = sum(math.ceil(len(line) / 120) or 1 for line in text.splitlines())
    return rows <= 30 and max(map(len, done.lines)) <= 120


def with_own_certificate(ours, kind):
    ours.inv("client.add", "app", "/before", "--unenforced").ok()
    for file in (ours.directory / "pki/clients/app").glob("*.pem"):
        ours.hosts.put(FIRST, f"{HOME}/{file.name}", file.read_text(), 0o644)
    files = files_in(HOME, "ca.pem none client.pem client-key.pem")
    return client_of(replace(kind, tls=files))


@pytest.mark.parametrize("name", LAYOUTS)
def test_takeover_keeps_or_announces_every_access(project, bare, name):
    layout = LAYOUTS[name]
    kind = layout.installation
    bare.sh(FIRST, "rm -rf /opt/etcd")
    ours = built(project, bare, kind, [FIRST])
    bare.sh(FIRST, f"install -D {RELEASE}/etcdctl {HOME}/etcdctl")
    if layout.password:
        for words in (f"user add root:{layout.password}", "auth enable"):
            bare.sh(FIRST, f"{kind.etcdctl(FIRST)} {words}")
        with (ours.directory / "config.yaml").open("a") as file:
            file.write("auth: {user: root}\n")
        ours.env["ETCDOPS_ETCD_PASSWORD"] = layout.password
    client = client_of(kind, layout.endpoint, layout.password)
    bare.sh(FIRST, f"systemd-run --quiet --unit=test-client {client} watch /before")
    bare.eventually(lambda: "etcdctl" in bare.sh(FIRST, "ss -Htnp"))
    listeners = {*bare.sh(FIRST, LISTENERS).split()}
    old_files = {*bare.sh(FIRST, OLD_FILES).split()}

    adopt = ("adopt", guide.ALL[0])
    if "peer URL" in layout.advice:
        advice = ours.refuses(3, task=adopt, kind="loopback-peer-url").stderr
        (update,) = re.findall(r"etcdctl [^;\n]*member update [^;\n]+", advice)
        bare.sh(FIRST, f"PATH=$PATH:{kind.programs} {update}")
    done = ours.inv(*adopt).ok()
    assert layout.advice or fits_on_a_screen(done)
    announced = unwrapped(done.stdout)
    findings = [FINDINGS[key] for key in layout.advice if key in FINDINGS]
    assert (phrase(", and will ask first") in announced) == bool(findings)
    assert all(finding in announced for finding in findings)
    if findings:
        before = bare.listing([FIRST])
        ours.inv("deploy").failed(3, *findings)
        assert bare.listing([FIRST]) == before
    if "files" in layout.advice:
        bare.sh(FIRST, f"cp {' '.join(kind.tls)} {HOME}")
        client = client.replace(kind.tls[0].rpartition("/")[0], HOME)
    if "listener" in layout.advice:
        assert "inv client.add NAME PREFIX" in announced
        bare.sh(FIRST, "systemctl stop test-client")
        client = with_own_certificate(ours, kind)
    needs_yes = {"exposure", "files"} & {*layout.advice}
    ours.inv("deploy", *(["--yes"] if needs_yes else [])).ok()

    assert bare.sh(FIRST, f"{client} get /before --print-value-only") == "1"
    current = {*bare.sh(FIRST, LISTENERS).split()}
    for listener in listeners ^ current:
        wildcard = f"0.0.0.0:{listener.rpartition(':')[2]}"
        assert listener in announced or wildcard in announced
    assert ours.inv("deploy", "--json").ok().json()["changes"] == []
    ours.inv("verify", "--", "-k", "test_file or folder or release or nobody").ok()

    if old_files:
        ours.inv("destroy", "--delete-data", "--yes").ok()
        assert old_files <= {*bare.sh(FIRST, OLD_FILES).split()}


def test_access_through_an_acl_outlasts_the_member(project, bare):
    kind = replace(LAYOUTS["directory for a group"].installation, prepare="")
    ours = built(project, bare, kind, NAMES)
    install(["acl"])
    uid = bare.sh(FIRST, f"chmod 700 /etc/etcd/ssl; id -u {ACCOUNT}")
    directory = guide.root(bare, FIRST) / "etc/etcd/ssl"
    subprocess.run(["setfacl", "-m", f"u:{uid}:rx", directory], check=True, timeout=60)
    ca, _, *pair = kind.tls
    read = f"cat {ca} {' '.join(pair)}"

    def run(task):
        ours.start(*task.split()).end(400).ok()
        bare.sh(FIRST, f"{AS_CLIENT} {read}")
        bare.sh(FIRST, f"! setpriv --reuid=bin --regid=bin --clear-groups {read}")

    run(f"adopt {guide.ALL[0]}")
    run("deploy")
    bare.sh(FIRST, "systemctl stop etcd; rm -r /var/lib/etcd/default.etcd")
    run(f"replace-member {FIRST} --yes")
    run(f"remove-member {FIRST} --yes")


@pytest.mark.parametrize("name", ["kubespray", "sample", "pigsty", "kubeasz"])
def test_report_on_three_members_fits_on_a_screen(project, bare, name):
    ours = built(project, bare, LAYOUTS[name].installation, NAMES)
    done = ours.inv("adopt", guide.ALL[0]).ok()
    assert fits_on_a_screen(done)
    assert phrase("moves to ") + "/var/lib/etcd/default.etcd" in done.stdout


@pytest.mark.parametrize(
    ("owner", "has_acl"),
    [("etcd", True), ("root", True), ("root", False), (ACCOUNT, False)],
)
def test_private_directory_gains_no_reader_but_etcd(project, bare, owner, has_acl):
    kind = replace(LAYOUTS["directory for a group"].installation, prepare="")
    ours = built(project, bare, kind, [FIRST])
    if has_acl:
        install(["acl"])
        entry = f"u:{bare.sh(FIRST, f'id -u {ACCOUNT}')}:rX"
        directory = guide.root(bare, FIRST) / "etc/etcd/ssl"
        directory.chmod(0o700)
        subprocess.run(["setfacl", "-Rm", entry, directory], check=True, timeout=60)
    bare.sh(FIRST, f"chown {owner}: /etc/etcd/ssl; chmod 700 /etc/etcd/ssl")
    ours.inv("adopt", guide.ALL[0]).ok()
    ours.inv("deploy").ok()
    key = bare.sh(FIRST, f"{AS_CLIENT} cat {kind.tls[-1]}", check=False)
    assert bool(key) == (owner == ACCOUNT)
    assert ours.inv("deploy", "--json").ok().json()["changes"] == []
    ours.inv("verify", "--", "-k", "test_file or folder or nobody").ok()


def test_address_filter_of_the_old_unit_is_not_dropped_unasked(project, bare):
    kind = shape(service=("Type=notify", f"IPAddressDeny={guide.ALL[1]}"))
    ours = built(project, bare, kind, [FIRST])
    finding = phrase("addresses that its unit blocks")
    for flags in (["--dry-run"], []):
        assert finding in ours.inv("adopt", guide.ALL[0], *flags).ok().stdout
    ours.refuses(3, finding, kind="no-terminal")
    ours.inv("config", "cluster.unit.Service.IPAddressDeny", guide.ALL[1]).ok()
    assert finding not in ours.inv("deploy").ok().stderr


def test_adopted_http_cluster_gets_ten_year_certificates(project, bare):
    ours = built(project, bare, shape(), [FIRST])
    ours.inv("adopt", guide.ALL[0]).ok()
    assert "leaf_lifetime" not in ours.inv("deploy").ok().stderr
    for task in ("enable-tls --close-http --yes", "rotate-ca --yes"):
        done = ours.start(*task.split()).end(400).ok()
        pem = guide.root(bare, FIRST) / "etc/etcd/ssl/server.pem"
        end = inspect(pem.read_bytes()).not_after
        assert (end - datetime.now(UTC)).days > 3640
        assert f"{end:%Y-%m-%d}" in done.stderr


def test_ca_with_serial_number_zero_causes_no_warning(project, bare):
    kind = LAYOUTS["one pair in etc"].installation
    ours = built(project, bare, kind, [FIRST])
    ca, key = (guide.root(bare, FIRST) / path.lstrip("/") for path in kind.tls[:2])
    sign = ["openssl", "x509", "-in", ca, "-key", key, "-set_serial", "0"]
    ca.write_bytes(subprocess.check_output([*sign, "-preserve_dates"], timeout=60))
    bare.sh(FIRST, "systemctl restart etcd")
    read = f"{kind.etcdctl(FIRST)} get /before --print-value-only"
    bare.eventually(lambda: bare.sh(FIRST, read, check=False))
    ours.own_python = True  # with the default warning filters
    for task in (f"adopt {guide.ALL[0]}", "backup", "deploy", "certs", "rotate-certs"):
        assert "Warning" not in ours.inv(*task.split()).ok().stderr
    serial = ["openssl", "x509", "-noout", "-serial", "-in", "pki/ca.pem"]
    assert subprocess.check_output(serial, cwd=ours.directory) == b"serial=00\n"
    assert bare.sh(FIRST, read) == "1"


@pytest.mark.filterwarnings("ignore:Attribute")
def test_unusual_cas_are_adopted_trusted_and_rotated_to(project, bare):
    """The first has version 1, a short key, and three letters for its country."""
    kind = LAYOUTS["one pair in etc"].installation
    ours = built(project, bare, kind, [FIRST])
    first = unusual_ca(version=1, bits=1024, country="USA")
    request = LeafRequest("server", FIRST, tuple(guide.ALL))

    def issue(ca):
        pair = CA.load(*ca).issue(request, "rsa-2048", timedelta(9), datetime.now(UTC))
        return pair.certificate_pem, pair.key_pem

    def reads_with(ca):
        files = files_in(HOME, "ca.pem none client.pem client-key.pem")
        trusted = (ours.directory / "pki/ca.pem").read_bytes()
        for path, pem in zip(files, (trusted, b"", *issue(ca)), strict=True):
            bare.put(FIRST, path, pem.decode())
        client = replace(kind, tls=files).etcdctl(FIRST)
        return bare.sh(FIRST, f"{client} get /before --print-value-only") == "1"

    def run(command):
        done = ours.start(*command.split()).end(300).ok()
        assert "Warning" not in done.stderr + done.stdout

    for path, pem in zip(kind.tls, (*first, *issue(first)), strict=True):
        bare.put(FIRST, path, pem.decode(), 0o644)
    bare.sh(FIRST, "systemctl restart etcd")
    ours.own_python = True  # with the default warning filters
    for command in (f"adopt {guide.ALL[0]}", "backup", "deploy", "certs"):
        run(command)
    run("verify -- -k operator_gets_in")
    assert reads_with(first)

    here = ours.directory
    extra = unusual_ca(version=1)
    last = unusual_ca(CA_TRUE, EMPTY_NAMES)
    for name, pem in (("extra.pem", extra[0]), ("c.pem", last[0]), ("k.pem", last[1])):
        (here / name).write_bytes(pem)
    run(f"trust-ca {here}/extra.pem")
    run("deploy")
    run(f"rotate-ca --ca-cert={here}/c.pem --ca-key={here}/k.pem --yes")
    assert reads_with(extra) and reads_with(last)
