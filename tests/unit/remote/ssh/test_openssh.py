"""Tests that the output of `ssh -G` is interpreted as ssh interprets it."""

import socket
from pathlib import Path
from types import SimpleNamespace
from typing import Any, cast

import pytest

from etcdops.remote.ssh.login import KeyAgent, KeyAuthStrategy
from etcdops.remote.ssh.openssh import parse
from etcdops.remote.ssh.ssh_config import expand_path, tokens


@pytest.mark.parametrize(
    ("lines", "tried"),
    [
        ("identityfile /", "~/.ssh/id_rsa (is not a valid private key)"),
        ("identityfile /\nidentityfile none", "none (does not exist)"),
    ],
    ids=["no setting", "none"],
)
def test_identity_file_none_skips_the_default_keys(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, lines: str, tried: str
) -> None:
    monkeypatch.setenv("HOME", str(tmp_path))
    (tmp_path / ".ssh").mkdir()
    (tmp_path / ".ssh" / "id_rsa").touch()
    files = [expand_path(name, {}) for name in parse(lines)["identityfile"]]
    login = KeyAuthStrategy("root", files, [], identities_only=False, agent="")
    told: list[str] = []
    assert list(login._candidate_keys(KeyAgent(""), told, [])) == []
    assert told == [tried]


def test_percent_c_expands_to_the_same_digest_as_in_ssh(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """The expected digest comes from a real ssh on a machine named "laptop".

    The command was `ssh -G -o ControlPath=%C -p 2222 ops@10.0.0.11`.
    """
    monkeypatch.setattr(socket, "gethostname", lambda: "laptop")
    connection = SimpleNamespace(
        host="10.0.0.11", original_host="db1", port=2222, user="ops", ssh_config={}
    )
    digest = "6b98ac2983578e90f6ad10103d149d4650131fa5"
    assert expand_path("/keys/%C", tokens(cast(Any, connection))) == Path(
        f"/keys/{digest}"
    )
