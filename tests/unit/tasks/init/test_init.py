"""The config.yaml that ``init`` writes."""

from pathlib import Path

import pytest

from etcdops.config.load import load_config
from etcdops.errors import Refused, UsageError
from etcdops.tasks.init.new_config import EXAMPLE_ADDRESSES, suggested_name, write_new
from tests.support.builders.keystore import YEAR, killed


@pytest.mark.parametrize(
    ("hosts", "addresses"),
    [
        ("", EXAMPLE_ADDRESSES),
        ("192.0.2.1", ("192.0.2.1",)),
        ("192.0.2.1, 2001:db8::1,", ("192.0.2.1", "2001:db8::1")),
    ],
)
def test_new_config_loads_with_the_given_members(
    tmp_path: Path, hosts: str, addresses: tuple[str, ...]
) -> None:
    path = tmp_path / "config.yaml"
    assert write_new(path, hosts).endswith("`inv check`")
    config = load_config(path)
    assert tuple(member.address for member in config.members) == addresses
    assert config.names == [
        f"etcd{number:02d}" for number in range(1, len(addresses) + 1)
    ]


def test_new_and_shipped_configs_set_ten_years(tmp_path: Path) -> None:
    write_new(tmp_path / "config.yaml", "")
    for directory in (tmp_path, Path(__file__).parents[4]):
        assert load_config(directory / "config.yaml").pki.leaf_lifetime == 10 * YEAR


def test_invalid_address_is_reported_and_nothing_is_written(tmp_path: Path) -> None:
    with pytest.raises(UsageError, match=r"^--hosts: 'b\"ad' is neither an IP address"):
        write_new(tmp_path / "config.yaml", '192.0.2.1,b"ad')
    assert list(tmp_path.iterdir()) == []


def test_init_killed_between_its_files_can_be_repeated(tmp_path: Path) -> None:
    path = tmp_path / "config.yaml"
    assert killed(2, lambda: write_new(path, "192.0.2.1"), "replace")
    write_new(path, "192.0.2.1")
    assert (tmp_path / "inv").exists()
    assert (tmp_path / ".gitignore").exists()


def test_existing_file_is_not_overwritten(tmp_path: Path) -> None:
    path = tmp_path / "config.yaml"
    path.write_text("mine")
    with pytest.raises(Refused, match="already exists"):
        write_new(path, "")
    assert path.read_text() == "mine"


def test_second_config_gets_its_own_pki_and_backup_dirs(tmp_path: Path) -> None:
    for name in ("config.yaml", "stage.yaml"):
        write_new(tmp_path / name, "10.0.0.11")
    first, second = (
        load_config(tmp_path / name) for name in ("config.yaml", "stage.yaml")
    )
    assert (first.pki.dir, first.backup.dir) == ("pki", "backups")
    assert (second.pki.dir, second.backup.dir) == ("pki-stage", "backups-stage")


@pytest.mark.parametrize(
    ("hosts", "user", "logins"),
    [
        ("ops@192.0.2.1,ops@2001:db8::1", "ops", ["", ""]),
        ("ops@192.0.2.1,192.0.2.2", "root", ["ops@192.0.2.1", ""]),
    ],
)
def test_host_may_include_an_ssh_user(
    tmp_path: Path, hosts: str, user: str, logins: list[str]
) -> None:
    write_new(tmp_path / "config.yaml", hosts)
    config = load_config(tmp_path / "config.yaml")
    assert config.ssh.user == user
    assert config.members[0].address == "192.0.2.1"
    assert [member.ssh for member in config.members] == logins


@pytest.mark.parametrize("name", ["prod", "2026", "1e3", "n" * 63])
def test_cluster_name_is_always_loaded_as_a_string(tmp_path: Path, name: str) -> None:
    write_new(tmp_path / "config.yaml", "", name)
    assert load_config(tmp_path / "config.yaml").cluster.name == name


def test_invalid_name_is_reported_and_nothing_is_written(tmp_path: Path) -> None:
    with pytest.raises(UsageError, match=r"^--name: .*at most 63 letters"):
        write_new(tmp_path / "config.yaml", "", "a: b\n# c")
    assert list(tmp_path.iterdir()) == []


@pytest.mark.parametrize(
    ("path", "name"),
    [
        ("/srv/prod/config.yaml", "prod"),
        ("/srv/stage.yaml", "stage"),
        ("/srv/.my cluster (old)/config.yaml", "my-cluster-old"),
        ("/config.yaml", "etcd-cluster"),
    ],
)
def test_suggested_name_comes_from_the_directory_or_file(path: str, name: str) -> None:
    assert suggested_name(Path(path)) == name
