"""Set up the built-in checks, whether the verify task or plain pytest runs them."""

from pathlib import Path

import pytest

from etcdops.verify import fixtures


def pytest_configure(config: pytest.Config) -> None:
    fixtures.register(config)


def pytest_ignore_collect(collection_path: Path, config: pytest.Config) -> bool | None:
    has_tls = fixtures.cluster_config(config).cluster.tls
    if collection_path.name == "test_certificates.py" and not has_tls:
        return True
    return None  # False would overrule --ignore
