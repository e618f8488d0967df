"""Run the current tasks in the project directory of a sample, without any host."""

import json
import re
import socket
import subprocess
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from tests.compatibility.stored import put_project

Inv = Callable[..., subprocess.CompletedProcess[str]]


@dataclass
class Desk:
    """The project directory of a sample, after all hosts have been lost."""

    directory: Path
    run: Inv

    def inv(self, *words: str, code: int = 0) -> Any:
        done = self.run(*words, "--json", config=self.directory / "config.yaml")
        assert done.returncode == code, done
        return json.loads(done.stdout)

    def keys_at(self, time: str) -> dict[str, str]:
        pairs = self.inv("get", "/", "--prefix", f"--at={time}")
        return {pair["key"]: pair["value"] for pair in pairs}


def open_desk(sample: Path, inv: Inv, tmp_path: Path) -> Iterator[Desk]:
    directory = tmp_path / "desk"
    directory.mkdir()
    put_project(sample, directory)
    config = directory / "config.yaml"
    with socket.socket() as refusing:
        refusing.bind(("127.0.0.1", 0))
        way = f"ssh: 127.0.0.1, port: {refusing.getsockname()[1]}, address:"
        text = re.sub("  key: id_ed25519.*\n", "", config.read_text())
        config.write_text(text.replace("address:", way))
        yield Desk(directory, inv)


def files_in(directory: Path) -> dict[Path, bytes]:
    """Return the files' contents, except for stored.json, which records the origin."""
    paths = {path for path in directory.rglob("[!.]*") if path.is_file()}
    paths.remove(directory / "stored.json")
    return {path.relative_to(directory): path.read_bytes() for path in paths}
