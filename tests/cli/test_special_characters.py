"""Values that are special to a shell, systemd or a terminal, in every task argument.

Each value is either rejected with a one-line error or gets as far as the SSH
connection, which fails here. Other tests verify that values arrive intact:
tests/ssh/test_run.py for arguments through a real sshd,
tests/lab/across_tasks/test_everyday.py for keys and values on real hosts, and
tests/lab/across_tasks/test_special_characters.py for the worst cases.
"""

import inspect
import json
import os
import re
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any, get_args

import pytest
from invoke.collection import Collection
from pydantic import BaseModel
from ruamel.yaml import YAML

import tasks
from etcdops.cli.program import Inv
from etcdops.config.settings import Config
from etcdops.remote.cluster import cluster_etcdctl

pytestmark = pytest.mark.usefixtures("loopback_only")

WORST = (
    "'\"; touch pwned; $(touch pwned) `touch pwned` %n{0}{{7*7}}",
    "a\ntouch pwned\n",
    "--yes",
    "-oProxyCommand=touch pwned",
    "",
    "Zoë\u2028🦉\x1b[31m\x7f" + os.fsdecode(b"\xff"),
    "~nobody-of-this-name/x",
    "/" + "x" * 5000,
)
# These tasks act on the control machine and do not use a cluster.
ELSEWHERE = {"lab", "dev", "test", "verify"}
KNOWN = {
    "member": "m1",
    "name": "m1",
    "address": "192.0.2.9",
    "to": "3.6.16",
    "snapshot": "latest",
    "value": "x",
}


def arguments() -> dict[str, tuple[str, str, dict[str, str]]]:
    """Return the task, name and other required flags for every string argument."""
    cases = {}
    collection: Collection = tasks.ns
    for task in collection.task_names:
        if task.partition(".")[0] in ELSEWHERE:
            continue
        texts = {
            name: parameter.default is inspect.Parameter.empty
            for name, parameter in inspect.signature(
                collection[task].body
            ).parameters.items()
            if parameter.annotation == "str"
        }
        for name in texts:
            needed = {
                other: KNOWN.get(other, "m1")
                for other, must in texts.items()
                if must and other != name
            }
            cases[f"{task} --{name}"] = (task, name, needed)
    return cases


class FastInv(Inv):
    """The program without the rewriting of help texts, which no run here prints."""

    def load_collection(self) -> None:
        self.collection = tasks.ns


def run(words: list[str], monkeypatch: pytest.MonkeyPatch) -> int:
    monkeypatch.setattr(sys, "argv", ["inv", *words])
    with pytest.raises(SystemExit) as ended:
        FastInv(name="inv", binary="inv", binary_names=["inv"]).run(["inv", *words])
        raise SystemExit(0)
    return int(ended.value.code or 0)


@pytest.mark.exhaustive
@pytest.mark.parametrize(
    ("task", "name", "others"), arguments().values(), ids=arguments().keys()
)
def test_hostile_argument_fails_cleanly(
    task: str,
    name: str,
    others: dict[str, str],
    config: Path,
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
    tmp_path: Path,
) -> None:
    monkeypatch.setenv("ETCDOPS_CONFIG", str(config))
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.chdir(tmp_path)
    # Every host refuses the connection, so staggering the attempts only adds delay.
    monkeypatch.setattr(cluster_etcdctl, "STAGGER_DELAY", 0)
    text = config.read_text()
    flags = [f"--{other.replace('_', '-')}={value}" for other, value in others.items()]
    for value in WORST:
        code = run([task, f"--{name.replace('_', '-')}={value}", *flags], monkeypatch)
        said = capsys.readouterr()
        if code == 0 and not value:
            continue  # the argument is optional
        assert code in {1, 2, 3, 4, 5}, (value, code, said)
        assert re.match(r"(error|refused): |==> ", said.err), (value, said)
        assert re.search(r"^(error|refused): .", said.err, re.MULTILINE), (value, said)
        assert not {"\x1b", "\x7f", "\u2028"} & set(said.err), (value, said)
        assert config.read_text() == text
        assert not list(tmp_path.rglob("pwned"))


# deploy does not contact these stores. tests/unit/config/test_load.py checks their
# values.
FIELDS_ELSEWHERE = {"s3", "sftp"}


def fields(section: type[BaseModel] = Config, *path: str) -> Iterator[tuple[str, ...]]:
    """Yield the path of each field in config.yaml that can hold text."""
    for name, field in section.model_fields.items():
        kinds = [
            kind
            for kind in (field.annotation, *get_args(field.annotation))
            if isinstance(kind, type)
        ]
        inner = [kind for kind in kinds if issubclass(kind, BaseModel)]
        if inner and name not in FIELDS_ELSEWHERE:
            yield from fields(inner[0], *path, name)
        elif not inner and not {bool, int, float} & set(kinds):
            yield *path, name


def with_value(
    document: dict[str, Any], path: tuple[str, ...], value: Any
) -> dict[str, Any]:
    changed: Any = json.loads(json.dumps(document))
    node = changed
    for part in path[:-1]:
        node = node.setdefault(part, {})
        node = node[0] if isinstance(node, list) else node
    node[path[-1]] = value
    return changed


@pytest.mark.exhaustive
@pytest.mark.parametrize("path", list(fields()), ids=".".join)
def test_hostile_config_value_fails_cleanly(
    path: tuple[str, ...],
    config: Path,
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
    tmp_path: Path,
) -> None:
    monkeypatch.setenv("ETCDOPS_CONFIG", str(config))
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.chdir(tmp_path)
    # With an empty members.ssh, the task connects to the member's address.
    (tmp_path / ".ssh").mkdir()
    (tmp_path / ".ssh/config").write_text("Host 192.0.2.*\n  ProxyCommand false\n")
    document = YAML(typ="safe").load(config.read_text())
    # A UTF-8 file cannot contain surrogates.
    hostile = [value.encode(errors="replace").decode() for value in WORST]
    shapes = [shape for value in hostile for shape in ({value: value}, [value])]
    for value in (
        shapes if path[-1] in {"settings", "unit", "sha256", "recipients"} else hostile
    ):
        config.write_text(
            json.dumps(with_value(document, path, value), ensure_ascii=False)
        )
        code = run(["deploy", "--dry-run"], monkeypatch)
        said = capsys.readouterr()
        assert code in {2, 4}, (value, code, said)
        lines = said.err.splitlines()
        assert not {"\x1b", "\x7f", "\u2028"} & set(said.err), (value, said)
        if code == 2:
            assert said.out == ""
            assert all(re.match(r"(error:|==>) \S", line) for line in lines), (
                value,
                lines,
            )
        assert not list(tmp_path.rglob("pwned"))
