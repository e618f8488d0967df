"""The config.yaml that a clone contains."""

from etcdops.config.load import load_config
from etcdops.formats.etcd.known_bugs import known_bugs, minor_bugs
from etcdops.formats.etcd.releases import DEFAULT_MINOR, LATEST_PATCHES
from etcdops.paths import ROOT

FROM_INIT = LATEST_PATCHES[DEFAULT_MINOR]  # before conftest.py pins it


def test_sample_has_the_same_release_as_init_and_no_known_bugs() -> None:
    version = load_config(ROOT / "config.yaml").cluster.version
    assert version == FROM_INIT, (
        "update config.yaml, SAMPLE_CONFIG_HASHES and the changelog"
    )
    assert not [*known_bugs(version), *minor_bugs(version)]
