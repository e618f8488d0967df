"""keys and get with --snapshot, on files that etcd and Kubernetes have written."""

from __future__ import annotations

import gzip
import io
import json
import re
import shlex
import zipfile
from pathlib import Path

import pytest
from ruamel.yaml import YAML

from etcdops.paths import ROOT
from tests.unit import registry, snapshots

(ENCRYPTION,) = ROOT.glob("tests/lab/kubernetes_files/etc/kubernetes/encryption/*")
SMALL = snapshots.content("3.6.16")


def zipped(data: bytes) -> bytes:
    stream = io.BytesIO()
    with zipfile.ZipFile(stream, "w", zipfile.ZIP_DEFLATED) as archive:
        archive.writestr("on-demand-server-1700000000", data)
    return stream.getvalue()


@pytest.fixture
def read(inv, tmp_path: Path, nowhere: Path):
    """Runs a command on a.db, which is from Kubernetes, without a config.yaml."""
    snapshots.put(tmp_path / "a.db", registry.content())
    return lambda words: inv(*shlex.split(words), "--snapshot=a.db", config=nowhere)


@pytest.mark.parametrize("pack", [bytes, gzip.compress, zipped])
@pytest.mark.parametrize("has_digest", [True, False])
def test_files_as_people_have_them(read, tmp_path, pack, has_digest) -> None:
    snapshots.put(tmp_path / "a.db", pack(SMALL if has_digest else SMALL[:-32]))
    before = {*tmp_path.rglob("*")}
    done = read("keys --count")
    assert int(done.stdout) == snapshots.said("3.6.16")["keys"]
    assert ("no SHA-256" in done.stderr) is not has_digest
    assert {*tmp_path.rglob("*")} == before


DAMAGED = {
    "is not an etcd database": b"",
    "is truncated": SMALL[:16384],
    "is damaged: the SHA-256": zipped(SMALL[:-1] + b"x"),
    "is damaged: page": SMALL[:8192].ljust(len(SMALL) - 32, b"\0"),
    "cannot be decompressed": gzip.compress(SMALL)[:-20],
}


@pytest.mark.parametrize("why", DAMAGED)
def test_a_damaged_file_gets_one_line(read, tmp_path, why) -> None:
    snapshots.put(tmp_path / "a.db", DAMAGED[why])
    done = read("keys")
    (line,) = done.stderr.splitlines()
    assert line.startswith(f"error: a.db: {why}")
    assert (done.returncode, done.stdout) == (1, "")


def test_a_missing_file_is_not_blamed_on_the_configuration(read, tmp_path) -> None:
    (tmp_path / "a.db").unlink()
    assert re.match("error: a.db: .*No such file", read("keys").stderr)


def test_a_backup_by_its_name_and_the_latest(inv, config: Path) -> None:
    manifest = snapshots.manifest(SMALL, cluster="test")
    store = config.with_name("backups")
    store.mkdir()
    snapshots.put(store / manifest.file, SMALL)
    (store / f"{manifest.name}.json").write_text(json.dumps(manifest.fields()))
    for word in (manifest.name, "latest"):
        done = inv("keys", "--count", f"--snapshot={word}", config=config)
        assert done.stdout == "20\n", done.stderr


def test_keys_and_values_at_a_revision(read) -> None:
    expected = registry.keys_at(600)
    names = sorted(map(bytes.decode, expected))
    page = read(f"keys --revision=600 --json --limit=2 --after={names[0]}")
    assert json.loads(page.stdout) == {"keys": names[1:3], "count": len(names) - 1}
    pairs = json.loads(read("get '' --prefix --revision=600 --json --hex").stdout)
    assert {pair["key"]: pair["value"] for pair in pairs} == {
        key.hex(): entry.value.hex() for key, entry in expected.items()
    }


@pytest.mark.parametrize(
    "what",
    [
        "--namespace=blog --object=Widget/till",
        "/registry/example.com/widgets/blog/till",
    ],
)
def test_what_was_deleted_is_at_the_named_revision(read, what) -> None:
    flag = re.findall(r"--revision=\d+", read(f"get {what} --revision=605").stderr)
    assert flag == ["--revision=598"]
    assert YAML().load(read(f"get {what} {flag[0]}").stdout)["kind"] == "Widget"


def test_an_encrypted_secret_with_an_owner(read) -> None:
    assert "secret/till-key" in read("keys --namespace=blog").stdout.split()
    done = read(
        f"get --namespace=blog --object=secret/till-key --encryption-config={ENCRYPTION}"
    )
    secret = YAML().load(done.stdout)
    assert secret["metadata"] == {"name": "till-key", "namespace": "blog"}
    assert secret["type"] == "Opaque"
    assert "its owner Widget till is left out" in done.stderr


def test_another_kind_gets_the_command_for_auger(read, start, nowhere) -> None:
    said = read("get --namespace=blog --object=deployment.apps/web").stderr
    (command,) = re.findall(r"inv (get .*) \| auger decode", said)
    stored, _ = start(*command.split(), config=nowhere, text=False).communicate(b"", 60)
    assert stored == registry.keys_at(10_000)[b"/registry/deployments/blog/web"].value


@pytest.mark.parametrize(
    ("words", "code", "said"),
    [
        ("get --object=secret/till-key", 1, "did you mean --namespace=blog"),
        ("get --namespace=blog --object=secret/till-key", 1, "aescbc and the key test"),
        ("get --namespace=blog --object=service.knative.dev/web", 1, "has no service"),
        ("get /a --revision=99999", 1, "use a newer snapshot"),
        ("get --object=db", 2, "KIND/NAME"),
        ("get --namespace=blog", 2, "needs --object"),
        ("get /a --at=10m", 2, "--at does not work with --snapshot"),
        ("keys --namespace=shoe", 0, "no object in the namespace shoe"),
    ],
)
def test_what_cannot_be_read(read, words, code, said) -> None:
    done = read(words)
    assert said in done.stderr
    assert (done.returncode, done.stdout) == (code, "")


def test_flags_for_snapshots_are_not_ignored_with_a_cluster(inv, nowhere) -> None:
    assert "needs --snapshot" in inv("keys", "--namespace=a", config=nowhere).stderr
