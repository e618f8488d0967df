"""Requirements of the checks that `inv verify` runs."""

from __future__ import annotations

import runpy
from pathlib import Path

import pytest

from etcdops import verify
from etcdops.formats.etcd.credentials import PASSWORD_ENV_VAR


def test_checks_need_no_etcd_password(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The password cannot be typed again, because pytest does not read stdin."""
    file = tmp_path / "config.yaml"
    file.write_text(
        "cluster: {name: lab, version: 3.6.16}\nmembers: [{name: m1, address:"
        " 192.0.2.1}]\nauth: {user: ada}\n"
    )
    monkeypatch.setenv("ETCDOPS_VERIFY", str(file))
    monkeypatch.delenv(PASSWORD_ENV_VAR, raising=False)
    checks = runpy.run_path(str(Path(verify.__file__).with_name("conftest.py")))
    assert checks["RUN"].fleet["m1"].credentials.user == ""
