"""``verify`` without its Python packages."""

import importlib.util
import sys

import pytest

from etcdops.cli.program import Inv


def test_missing_packages_are_not_installed(tmp_path, monkeypatch, capsys):
    config = tmp_path / "config.yaml"
    config.write_text(
        "cluster: {name: test, version: 3.6.14}\n"
        "members: [{name: m1, address: 192.0.2.1, ssh: 127.0.0.1, port: 9}]\n"
    )
    monkeypatch.setattr(sys, "argv", ["inv", "verify"])
    monkeypatch.setenv("ETCDOPS_CONFIG", str(config))
    monkeypatch.setattr(importlib.util, "find_spec", lambda name: None)
    with pytest.raises(SystemExit) as raised:
        Inv().run()
    assert raised.value.code == 2
    (line,) = capsys.readouterr().err.splitlines()
    assert "verify needs the Python packages" in line
    assert line.endswith("requirements/without-age.lock")
