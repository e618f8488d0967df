"""Each inference of what an older release did not record works on a real sample."""

import lzma
import re
import shutil
import tarfile
from collections.abc import Iterator
from io import BytesIO
from pathlib import Path

import pyrage
import pytest

from etcdops.config.load import load_config
from etcdops.recovery.project_dir.comparison import StoreComparison
from etcdops.recovery.store.factory import open_store
from etcdops.recovery.store.key_check import check_age_keys
from etcdops.recovery.store.manifest import Manifest
from etcdops.tasks.restore.post_restore import was_scheduled
from tests.compatibility.desk import Desk, Inv, files_in, open_desk
from tests.compatibility.stored import HERE, SAMPLES, each_sample

FOLDER_0_2_0 = SAMPLES / "folder-76421e75"


@pytest.fixture
def desk(sample: Path, inv: Inv, tmp_path: Path) -> Iterator[Desk]:
    yield from open_desk(sample, inv, tmp_path)


def compare(desk: Desk) -> StoreComparison:
    config = load_config(desk.directory / "config.yaml")
    with open_store(config) as store:
        return StoreComparison.read(config, store)


def edit(desk: Desk, pattern: str, new: str) -> None:
    path = desk.directory / "config.yaml"
    text, count = re.subn(pattern, new, path.read_text())
    assert count == 1
    path.write_text(text)


def use_old_pki(desk: Desk) -> None:
    """Continue as a colleague who has only the first copy."""
    (desk.directory / "pki").rename(desk.directory / "newest")
    (desk.directory / "old").rename(desk.directory / "pki")


@each_sample("folder")
def test_copy_is_found_behind_a_record_without_files(desk: Desk) -> None:
    first, _, *later = sorted(desk.directory.glob("backups/folder/*"))
    for record in later:
        record.unlink()
    shutil.rmtree(desk.directory / "pki")
    comparison = compare(desk)
    assert comparison.copy
    assert comparison.copy.path == f"folder/{first.name}"
    assert comparison.missing_pki_reason


@each_sample("folder")
def test_outdated_directory_is_updated_without_a_conflict(desk: Desk) -> None:
    use_old_pki(desk)
    desk.inv("config", "backup.keep.last", "3")
    assert files_in(desk.directory / "pki") == files_in(desk.directory / "newest")


@each_sample("folder")
def test_outdated_directory_follows_a_copy_by_this_release(desk: Desk) -> None:
    config = desk.directory / "config.yaml"
    before = config.read_text()
    desk.inv("config", "backup.keep.last", "3")
    config.write_text(before)
    use_old_pki(desk)
    desk.inv("config", "backup.keep.daily", "2")
    assert files_in(desk.directory / "pki") == files_in(desk.directory / "newest")
    assert load_config(config).backup.keep.last == 3


@each_sample("folder")
def test_only_a_copy_from_0_3_0_or_later_turns_on_the_sync(
    desk: Desk, sample: Path
) -> None:
    edit(desk, "  include_folder: true\n", "")
    (desk.directory / "pki/stored.json").unlink()
    assert compare(desk).is_synced == (sample != FOLDER_0_2_0)


@pytest.mark.parametrize("sample", [FOLDER_0_2_0], ids=["76421e75"])
def test_recipient_that_the_newer_copy_excludes_is_noticed(desk: Desk) -> None:
    use_old_pki(desk)
    assert not compare(desk).has_removed_recipient
    other = pyrage.x25519.Identity.generate().to_public()
    edit(desk, r"recipients: \[", f"recipients: [{other}, ")
    assert compare(desk).has_removed_recipient


@each_sample("folder")
def test_move_of_the_store_is_announced_in_the_old_one(desk: Desk) -> None:
    shutil.copytree(desk.directory / "backups", desk.directory / "moved")
    desk.inv("config", "backup.dir", "moved")
    newest = max(desk.directory.glob("backups/folder/*"))
    assert f'"moved_to":"{desk.directory}/moved"' in newest.read_text()


@each_sample("folder")
def test_own_copy_is_trusted_without_a_secret_key(desk: Desk) -> None:
    edit(desk, ", identity: age.txt", "")
    assert compare(desk).blocker is None


@each_sample("kept_config")
def test_config_that_a_fetch_kept_does_not_replace_the_stored_one(desk: Desk) -> None:
    assert "cluster.settings.max-request-bytes" in compare(desk).conflicts


def test_scheduled_backup_is_recognized_without_the_key() -> None:
    def manifests(archive: str) -> list[Manifest]:
        data = lzma.decompress((HERE / "stored-353b953" / archive).read_bytes())
        with tarfile.open(fileobj=BytesIO(data)) as tar:
            return [
                Manifest.load(tar.extractfile(name).read(), name)
                for name in tar.getnames()
                if re.search(r"backups/.*\.json$", name)
            ]

    (scheduled,) = manifests("etcd03.tar.xz")
    (manual,) = manifests("project.tar.xz")
    assert was_scheduled([scheduled])
    assert not was_scheduled([manual])
    # Earlier releases wrote the default value when they collected such a backup.
    collected = scheduled.model_copy(update={"scheduled": False}).dump()
    assert was_scheduled([Manifest.load(collected, "the store")])


@each_sample("store")
def test_backups_for_another_key_are_noticed(desk: Desk) -> None:
    def undecryptable() -> set[str]:
        config = load_config(desk.directory / "config.yaml")
        with open_store(config) as store:
            check = check_age_keys(config, store, store.manifests())
        return {f"{name}.db.gz.age" for name in check.undecryptable_backups}

    assert not undecryptable()
    (desk.directory / "age.txt").write_text(str(pyrage.x25519.Identity.generate()))
    encrypted = {path.name for path in desk.directory.glob("backups/*.age")}
    assert encrypted
    assert undecryptable() == encrypted


@each_sample("prometheus")
def test_certificate_of_prometheus_is_kept_without_the_ca_key(desk: Desk) -> None:
    certificate = (desk.directory / "monitoring/prometheus.pem").read_bytes()
    (desk.directory / "pki/ca-key.pem").unlink()
    done = desk.run("monitoring", config=desk.directory / "config.yaml")
    assert done.returncode == 0, done
    for name in ("monitoring/prometheus.pem", "pki/clients/prometheus/client.pem"):
        assert (desk.directory / name).read_bytes() == certificate


@each_sample("literal_path")
def test_store_with_a_literal_variable_in_its_path_is_read(desk: Desk) -> None:
    (manifest,) = desk.directory.glob("$HOME/backups/*.json")
    assert desk.inv("snapshot.verify", "latest")["manifest"]["name"] == manifest.stem
