"""What ``init --from`` overwrites once it has chosen a copy."""

from pathlib import Path
from types import SimpleNamespace

import pytest

from etcdops.config.edit_config import Draft
from etcdops.errors import Refused
from etcdops.recovery.project_dir.directory import Origin
from etcdops.recovery.project_dir.history import History
from etcdops.recovery.project_dir.policy import Sync
from etcdops.recovery.project_dir.records import CONFIG
from etcdops.tasks.init import fetch, from_store
from etcdops.tasks.init.adapt_config import with_pki_inside
from etcdops.tasks.init.from_store import StoredProject
from tests.support.builders.project_dirs import (
    FILES,
    KEYS,
    NOWHERE,
    certificate,
    config_text,
    configured,
    files_in,
    origin_at,
    record,
    write_files,
)
from tests.support.builders.runs import build_run

CA = {"pki/ca.pem": certificate(1)}
BASE = FILES | CA
COMPRESSED = configured("  compress: true") | CA
KEY = "pki/ca-key.pem"


class Fetch:
    """A directory with the files ``ours``, whose origin is ``BASE``."""

    def __init__(self, root: Path, monkeypatch: pytest.MonkeyPatch) -> None:
        self.root = root
        self.monkeypatch = monkeypatch
        self.warnings = []
        self.lines = []
        self.pushes = []

    def __call__(
        self, ours, theirs, *, has_copy=True, hosts="", name="", **fields
    ) -> None:
        write_files(self.root, ours)
        if "pki/ca.pem" in ours:
            origin_at(1, BASE).write(self.root / "pki")
        copy = record(fields.pop("number", 2), theirs) if has_copy else None
        fields = {"identity": None, "store": {"dir": self.root / "backups"}, **fields}
        history = History([copy, record(1, BASE)])
        source = StoredProject(files=theirs, record=copy, history=history, **fields)
        ui = SimpleNamespace(
            warn=self.warnings.append, line=self.lines.append, step=self.lines.append
        )
        run = build_run(path=self.root / CONFIG, ui=ui, yes=True)

        def read_source(*args):
            assert args == (run, "store", "key", name)
            return source

        def syncer(*args, is_attended):
            assert args == (run, Sync.LOCAL)
            return SimpleNamespace(push=lambda: self.pushes.append(True))

        patch = self.monkeypatch.setattr
        patch(fetch, "read_source", read_source)
        patch(fetch, "Syncer", syncer)
        patch(fetch, "missing_companions", lambda path: [*path.parent.glob("none")])
        patch(StoredProject, "keys", KEYS)
        assert fetch.fetch_directory(run, "store", "key", hosts, name).files is theirs


@pytest.fixture
def fetched(tmp_path: Path, monkeypatch) -> Fetch:
    return Fetch(tmp_path, monkeypatch)


def test_deleted_ca_key_is_set_aside_and_reported(fetched: Fetch) -> None:
    theirs = {name: BASE[name] for name in BASE if name != KEY}
    fetched(BASE, theirs, name="test")
    (aside,) = fetched.root.glob("replaced-*")
    assert (files_in(fetched.root), files_in(aside)) == (theirs, BASE)
    assert str(aside / KEY) in fetched.warnings[0]
    assert fetched.pushes
    assert len(fetched.lines) == 2  # where the old files are, and what has changed


@pytest.mark.parametrize("given", [{"name": "other"}, {"has_copy": False}])
def test_unrelated_config_is_not_overwritten(fetched: Fetch, given) -> None:
    with pytest.raises(Refused) as refused:
        fetched(BASE, COMPRESSED, **given)
    assert refused.value.kind == "config-exists"
    assert files_in(fetched.root) == BASE


def test_config_from_manifests_is_written_to_an_empty_directory(fetched) -> None:
    fetched({}, {CONFIG: config_text()}, has_copy=False)
    assert files_in(fetched.root) == {CONFIG: config_text()}
    assert (fetched.root / CONFIG).stat().st_mode & 0o777 == 0o644


def test_sample_is_replaced_and_pki_dir_stays_inside(fetched, monkeypatch) -> None:
    monkeypatch.setattr(from_store, "is_sample_config", lambda content: True)
    fetched({CONFIG: b"ssh: {port: 1}"}, configured("pki: {dir: .hidden}"))
    assert files_in(fetched.root) == configured("pki: {dir: pki}")
    assert not fetched.pushes
    assert len(fetched.lines) == 1  # where the sample is


@pytest.mark.parametrize("stored", [".", "/a", "~/a", "../a", "a/../../b", "a/.git"])
def test_stored_pki_dir_cannot_point_outside(stored: str) -> None:
    draft = Draft.parse(config_text(f"pki: {{dir: '{stored}'}}"), NOWHERE / CONFIG)
    assert with_pki_inside(draft).valid_config.pki.dir == "pki"


def test_stored_pki_dir_inside_is_kept() -> None:
    draft = Draft.parse(config_text("pki: {dir: X/keys}"), NOWHERE / CONFIG)
    assert with_pki_inside(draft) == draft


def test_existing_pki_dir_is_kept(fetched: Fetch) -> None:
    ours = {CONFIG: config_text("pki: {dir: .hidden}")}
    fetched(ours, BASE, number=1)
    assert files_in(fetched.root) == ours
    assert Origin.read(fetched.root / ".hidden").number == 1


def test_config_is_adapted_to_this_machine_but_not_stored(fetched: Fetch) -> None:
    root = fetched.root
    fetched(
        BASE, BASE, hosts="192.0.2.3", identity=root / "a", store={"dir": root / "b"}
    )
    config = from_store.existing_config(root / CONFIG)
    assert (config.backup.age.identity, config.backup.dir) == ("a", "b")
    assert config.peer_hosts == {"192.0.2.3"} and not fetched.pushes


def test_skipped_records_count_as_processed(fetched: Fetch) -> None:
    fetched(BASE, BASE, skipped_numbers=[5, 3])
    assert Origin.read(fetched.root / "pki").number == 6
    assert not fetched.pushes and not fetched.lines
