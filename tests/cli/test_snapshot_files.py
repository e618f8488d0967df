"""The tasks that read a snapshot file without a config.yaml."""

import gzip
import io
import json
import lzma
import re
import shlex
import tarfile
import zipfile
from pathlib import Path

import pyrage
import pytest
from ruamel.yaml import YAML

from etcdops.paths import ROOT
from tests.support.builders import synthetic_snapshots
from tests.support.recordings import kubernetes_registry, snapshots

(ENCRYPTION,) = ROOT.glob(
    "tests/support/kubernetes/kubernetes_files/etc/kubernetes/encryption/*"
)
SMALL = snapshots.content("3.6.16")


def zipped(data: bytes, method: int = zipfile.ZIP_DEFLATED) -> bytes:
    stream = io.BytesIO()
    with zipfile.ZipFile(stream, "w", method) as archive:
        archive.writestr("on-demand-server-1700000000", data)
    return stream.getvalue()


def tarred(data: bytes, name: str = "member/snap/db") -> bytes:
    stream = io.BytesIO()
    with tarfile.open(fileobj=stream, mode="w") as archive:
        member = tarfile.TarInfo(name)
        member.size = len(data)
        archive.addfile(member, io.BytesIO(data))
    return stream.getvalue()


def widget(spec: bytes = b"{}", more: bytes = b"") -> bytes:
    head = b'"apiVersion":"example.com/v1","kind":"Widget"'
    return b'{%b,"metadata":{"name":"a","uid":"1"%b},"spec":%b}' % (head, more, spec)


@pytest.fixture
def read(inv, tmp_path: Path, nowhere: Path):
    """A function that runs a task on the Kubernetes snapshot a.db, with no config."""
    snapshots.put(tmp_path / "a.db", kubernetes_registry.content())
    return lambda words: inv(*shlex.split(words), "--snapshot=a.db", config=nowhere)


@pytest.mark.parametrize("pack", [bytes, gzip.compress, zipped, tarred])
@pytest.mark.parametrize("has_digest", [True, False])
def test_snapshot_is_read_in_every_format_with_or_without_digest(
    read, tmp_path, pack, has_digest
) -> None:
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
    "could not decompress": gzip.compress(SMALL)[:-20],
    "could not decompress: CRC": gzip.compress(tarred(SMALL[:-32]), 0).replace(
        b"pod-30", b"pod-31"
    ),
    "could not decompress: a tar header": gzip.compress(tarred(SMALL, "a" * 300_000)),
    "could not decompress: it uses a compression method other": zipped(
        SMALL, zipfile.ZIP_BZIP2
    ),
    "is encrypted with age; decrypt it": b"age-encryption.org/v1\n-> X25519 a\n",
    "is an SQLite database": b"SQLite format 3\0".ljust(4096, b"\0"),
    "is compressed with xz": lzma.compress(SMALL),
    "is an etcd WAL file": lzma.decompress(
        (ROOT / "tests/golden/wal/3.6.16.wal.xz").read_bytes()
    )[:4096],
}


@pytest.mark.parametrize("why", DAMAGED)
def test_a_damaged_file_gets_one_line(read, tmp_path, why) -> None:
    snapshots.put(tmp_path / "a.db", DAMAGED[why])
    done = read("keys")
    (line,) = done.stderr.splitlines()
    assert line.startswith(f"error: a.db: {why}")
    assert "snapshot.list" not in line
    assert (done.returncode, done.stdout) == (1, "")


def test_a_missing_file_is_not_blamed_on_the_configuration(read, tmp_path) -> None:
    (tmp_path / "a.db").unlink()
    assert re.match("error: a.db: .*No such file", read("keys").stderr)


def test_backup_is_selected_by_name_or_as_latest(inv, config: Path) -> None:
    manifest = snapshots.manifest(SMALL, cluster="test")
    store = config.with_name("backups")
    store.mkdir()
    snapshots.put(store / manifest.file, SMALL)
    (store / f"{manifest.name}.json").write_text(json.dumps(manifest.fields()))
    for word in (manifest.name, "latest"):
        done = inv("keys", "--count", f"--snapshot={word}", config=config)
        assert done.stdout == "20\n", done.stderr


def test_keys_and_values_at_a_revision(read) -> None:
    expected = kubernetes_registry.keys_at(600)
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
def test_deleted_object_hint_gives_a_revision_that_has_it(read, what) -> None:
    flag = re.findall(r"--revision=\d+", read(f"get {what} --revision=605").stderr)
    assert flag == ["--revision=598"]
    assert YAML().load(read(f"get {what} {flag[0]}").stdout)["kind"] == "Widget"


def test_encrypted_secret_is_printed_without_its_owner(read) -> None:
    assert "secret/till-key" in read("keys --namespace=blog").stdout.split()
    done = read(
        f"get --namespace=blog --object=secret/till-key --encryption-config={ENCRYPTION}"
    )
    secret = YAML().load(done.stdout)
    assert secret["metadata"] == {"name": "till-key", "namespace": "blog"}
    assert secret["type"] == "Opaque"
    assert "omitted the reference to its owner Widget till" in done.stderr


@pytest.mark.parametrize(
    ("words", "kind"),
    [
        (f"/registry/secrets/blog/till-key --encryption-config={ENCRYPTION}", "Secret"),
        (f"secret/till-key --encryption-config={ENCRYPTION}", "Secret"),
        ("/registry/example.com/widgets/blog/till --revision=598", "Widget"),
        ("/registry/apiextensions.k8s.io/ --prefix", "CustomResourceDefinition"),
    ],
)
def test_get_of_a_key_names_the_command_for_its_object(
    read, inv, nowhere, words, kind
) -> None:
    (command,) = re.findall(r"inv (get .*--object=.*)", read(f"get {words}").stderr)
    done = inv(*shlex.split(command.replace("=NAME", "=blog")), config=nowhere)
    assert YAML().load(done.stdout)["kind"] == kind


def test_non_kubernetes_key_gets_no_object_hint(read) -> None:
    assert "--object" not in read("get school/name").stderr


def test_verify_writes_a_private_file_and_never_overwrites(read, tmp_path) -> None:
    snapshots.put(tmp_path / "a.db", gzip.compress(SMALL))
    before = {*tmp_path.rglob("*")}
    plain = tmp_path / "plain.db"
    assert read("snapshot.verify --to=plain.db").returncode == 0
    assert (plain.read_bytes(), plain.stat().st_mode & 0o777) == (SMALL, 0o600)
    for to in ("plain.db", "a.db", "''", "new/", "no/folder.db"):
        assert read(f"snapshot.verify --to={to}").returncode == 2, to
    snapshots.put(tmp_path / "a.db", SMALL[:-1] + b"x")
    assert read("snapshot.verify --to=damaged.db").returncode == 1
    assert {*tmp_path.rglob("*")} == {*before, plain}


def test_undecodable_kind_gets_a_command_for_auger(read, start, nowhere) -> None:
    said = read("get --namespace=blog --object=deployment.apps/web").stderr
    (command,) = re.findall(r"inv (get .*) \| auger decode", said)
    stored, _ = start(*command.split(), config=nowhere, text=False).communicate(b"", 60)
    assert (
        stored
        == kubernetes_registry.keys_at(10_000)[b"/registry/deployments/blog/web"].value
    )


@pytest.mark.parametrize(
    ("words", "code", "said"),
    [
        ("get --object=secret/till-key", 1, "did you mean --namespace=blog"),
        ("get --namespace=blog --object=secret/till-key", 1, "aescbc and key test"),
        ("get --namespace=blog --object=service.knative.dev/web", 1, "has no service"),
        ("get /a --revision=99999", 1, "use a newer snapshot"),
        ("get --object=db", 2, "KIND/NAME"),
        ("get /a --namespace=blog", 2, "does not work with --namespace"),
        ("get --namespace=shoe", 1, "no objects in the namespace shoe"),
        ("get /a --at=10m", 2, "--at does not work with --snapshot"),
        ("keys --namespace=shoe", 0, "no objects in the namespace shoe"),
    ],
)
def test_unreadable_request_is_explained(read, words, code, said) -> None:
    done = read(words)
    assert said in done.stderr
    assert (done.returncode, done.stdout) == (code, "")


def test_snapshot_flags_are_rejected_without_a_snapshot(inv, nowhere) -> None:
    assert "needs --snapshot" in inv("keys", "--namespace=a", config=nowhere).stderr


@pytest.mark.parametrize("task", ["verify", "sizes", "changes"])
def test_each_task_takes_a_file_without_a_configuration(read, tmp_path, task) -> None:
    snapshots.put(tmp_path / "a.db", zipped(SMALL))
    before = {*tmp_path.rglob("*")}
    done = read(f"snapshot.{task}")
    assert done.returncode == 0, done.stderr
    assert done.stdout
    assert {*tmp_path.rglob("*")} == before


@pytest.mark.parametrize("pack", [bytes, gzip.compress])
def test_corrupt_value_leaves_the_other_keys_readable(read, tmp_path, pack) -> None:
    whole = synthetic_snapshots.snapshot({b"/price": b"100 EUR", b"/wanted": b"intact"})
    snapshots.put(tmp_path / "a.db", pack(whole.replace(b"100", b"900")))
    (flag,) = re.findall(r"--[a-z-]+", read("get /wanted").stderr)
    done = read(f"get /wanted {flag}")
    assert (done.returncode, done.stdout) == (0, "intact")
    assert "a.db: is damaged: the SHA-256" in done.stderr
    assert read("snapshot.verify").returncode == 1


@pytest.mark.parametrize(
    ("damage", "lost", "said"),
    [
        (lambda data: data[:12288] + bytes(4096) + data[16384:], 3, "2 and 4"),
        # Corrupt the key's offset within the page.
        (lambda data: data[:12310] + b"\1" + data[12311:], 3, "2 and 4"),
        (
            lambda data: data.replace(b"/4\x10\x04\x18\x04", b"/4\x10\x04\x18\x05"),
            4,
            "3 and 5",
        ),
    ],
)
def test_allow_damage_reports_the_lost_revisions(
    read, tmp_path, damage, lost, said
) -> None:
    keys = {b"/%d" % revision: b"x" for revision in range(2, 7)}
    snapshots.put(tmp_path / "a.db", damage(synthetic_snapshots.snapshot(keys)))
    done = read("keys --allow-damage")
    assert done.stdout.split() == [f"/{n}" for n in range(2, 7) if n != lost]
    assert f"is missing changes between revisions {said};" in done.stderr


def test_damaged_branch_and_leaf_pages_are_both_reported(read, tmp_path) -> None:
    keys = {b"/%d" % revision: b"x" for revision in range(2, 7)}
    data = bytearray(synthetic_snapshots.snapshot(keys))
    leaf, branch = 3, 2 + len(keys)  # after two meta pages, each key has its own leaf
    for page in (leaf, branch):
        data[page * 4096 : (page + 1) * 4096] = bytes(4096)
    snapshots.put(tmp_path / "a.db", bytes(data))
    done = read("keys --allow-damage")
    assert done.stdout.split() == ["/2", "/4", "/5", "/6"]
    assert "may reappear" in done.stderr
    assert "is missing changes between revisions 2 and 4;" in done.stderr


def test_keys_are_found_despite_a_damaged_branch_page(read, tmp_path) -> None:
    whole = synthetic_snapshots.snapshot({b"/2": b"x", b"/3": b"x"})
    snapshots.put(tmp_path / "a.db", whole[:16384] + bytes(4096) + whole[20480:])
    done = read("keys --allow-damage")
    assert (done.returncode, done.stdout.split()) == (0, ["/2", "/3"])
    assert "may reappear" in done.stderr
    snapshots.put(tmp_path / "a.db", whole[:8192] + bytes(12288) + whole[20480:])
    done = read("keys --allow-damage")
    assert done.returncode == 1
    assert "none of its keys can be read" in done.stderr


def test_get_namespace_prints_or_lists_every_object(read) -> None:
    flags = f"--namespace=blog --encryption-config={ENCRYPTION}"
    done = read(f"get {flags}")
    printed = [
        f"{one['kind'].lower()}/{one['metadata']['name']}"
        for one in YAML().load_all(done.stdout)
    ]
    (left_out,) = re.findall(r"stored as protobuf: (.*)", done.stderr)
    listed = read(f"keys {flags} --limit=0").stdout.replace(".example.com/", "/")
    assert sorted([*printed, *left_out.split(", ")]) == sorted(listed.split())
    assert {"secret/till-key", "widget/till"} <= {*printed}
    assert "/namespaces/blog/" in done.stderr.partition("| curl ")[2]
    assert len(json.loads(read(f"get {flags} --json").stdout)["items"]) == len(printed)


WIDGET = b"/registry/example.com/widgets/shop/a"
WITH_KMS = {WIDGET: widget(), b"/registry/secrets/shop/b": b"k8s:enc:kms:v2:vault:x"}
ELSEWHERE = {b"/tenant/example.com/widgets/shop/a": widget()}
OWNER = rb',"ownerReferences":[{"kind":"A","name":"b\nerror: c","uid":"2"}]'


@pytest.mark.parametrize(
    ("keys", "words", "code", "said"),
    [
        (
            {b"/kubernetes.io/example.com/widgets/shop/a": widget()},
            "snapshot.sizes --by=namespace",
            0,
            " shop ",
        ),
        (ELSEWHERE, "snapshot.sizes --by=kind", 0, "no key starts with /registry/"),
        (ELSEWHERE, "keys --namespace=shop", 0, "no key starts with /registry/"),
        (ELSEWHERE, "get --object=widget/a", 1, "no key starts with /registry/"),
        (WITH_KMS, "keys --namespace=shop {encryption}", 0, "\nsecret/b\n"),
        (WITH_KMS, "get /registry/ --prefix {encryption}", 0, '"kind":"Widget"'),
        (WITH_KMS, "get --namespace=shop {encryption}", 0, "kind: Widget"),
        (WITH_KMS, "get /registry/secrets/ --prefix {encryption}", 1, "provider kms"),
        (
            {WIDGET: widget(b'{"a":' * 400 + b"1" + b"}" * 400)},
            "get --namespace=shop --object=widget/a",
            1,
            "is nested too deeply",
        ),
        (
            {WIDGET.replace(b"shop", b"x;echo #"): widget()},
            "get --object=widget/a",
            1,
            "--namespace='x;echo #'?",
        ),
        ({WIDGET: widget(more=OWNER)}, "get --namespace=shop", 0, r"b\nerror: c"),
        ({WIDGET: widget(more=OWNER)}, f"get {WIDGET.decode()}", 0, r"b\nerror: c"),
    ],
)
def test_unusual_kubernetes_data_is_handled(
    read, tmp_path, keys, words, code, said
) -> None:
    snapshots.put(tmp_path / "a.db", synthetic_snapshots.snapshot(keys))
    done = read(words.format(encryption=f"--encryption-config={ENCRYPTION}"))
    assert said in done.stdout + done.stderr
    assert done.returncode == code


def test_aliases_in_the_encryption_configuration_have_a_limit(read, tmp_path) -> None:
    (tmp_path / "aliases.yaml").write_text(
        "k: &k {name: a, secret: YQ==}\n"
        f"p: &p {{aescbc: {{keys: [{'*k,' * 300}]}}}}\n"
        f"r: &r {{providers: [{'*p,' * 300}]}}\n"
        f"resources: [{'*r,' * 300}]\n"
    )
    done = read("keys --encryption-config=aliases.yaml")
    assert "with its aliases expanded, this value is larger" in done.stderr


@pytest.mark.parametrize("has_config", [True, False])
@pytest.mark.parametrize(
    ("word", "words"),
    [
        ("sftp://backup@127.0.0.1/prod", "init --from=STORE"),
        ("s3://backups/prod/a.db?endpoint=http://127.0.0.1:1", "init --from=STORE"),
        ("https://127.0.0.1/a.db", "is an address"),
        ("backup@127.0.0.1:prod/a.db", "is an address"),
        ("127.0.0.1:/prod/a.db", "is an address"),
        ("./2026-12-26T04:00:00Z_etcd", "No such file"),
        ("old/a.db", "No such file"),
    ],
)
def test_address_is_not_reported_as_a_missing_file(
    inv, config: Path, nowhere: Path, has_config: bool, word: str, words: str
) -> None:
    done = inv("snapshot.verify", word, config=config if has_config else nowhere)
    assert done.returncode == 1
    assert words in done.stderr


def test_file_whose_path_looks_like_an_address_is_read(inv, tmp_path, nowhere) -> None:
    (tmp_path / "etcd01:").mkdir()
    snapshots.put(tmp_path / "etcd01:/a.db", SMALL)
    assert inv("snapshot.verify", "etcd01:/a.db", config=nowhere).returncode == 0


@pytest.mark.parametrize("line_end", [b"\n", b"\r\n"])
@pytest.mark.parametrize("pack", [bytes, gzip.compress])
def test_armored_age_file_is_decrypted(inv, tmp_path, config, pack, line_end) -> None:
    identity = pyrage.x25519.Identity.generate()
    config.with_name("age.txt").write_text(str(identity))
    section = f"{{recipients: [{identity.to_public()}], identity: age.txt}}"
    assert inv("config", "backup.age", section, config=config).returncode == 0
    armored = pyrage.encrypt(pack(SMALL), [identity.to_public()], armored=True)
    (tmp_path / "a.age").write_bytes(armored.replace(b"\n", line_end))
    done = inv("keys", "--count", "--snapshot=a.age", config=config)
    assert done.stdout == f"{snapshots.said('3.6.16')['keys']}\n"
