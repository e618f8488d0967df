"""Fake tools that simulate the machines on which ./inv may first be started."""

import shutil
import subprocess
import sys
import time
from dataclasses import dataclass, field
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
SH = "#!/bin/sh\n"
SET_UP = "==> Set up .venv from requirements.lock\n"
REAL = Path(sys.executable).resolve()
# The tools of a minimal Debian that ./inv may use. Each test supplies its own python3.
TOOLS = (
    "cat",
    "chmod",
    "cp",
    "dirname",
    "env",
    "id",
    "ln",
    "mkdir",
    "mv",
    "readlink",
    "rm",
    "sh",
    "sleep",
)

# A fake uv that logs its arguments. `pip install` blocks until the file `go` exists,
# for at most 10 s. It can download a Python only if the file `downloads` exists.
UV = """
echo "uv $*" >>"$LOG"
case "$1" in
    venv) for last; do :; done; {real} -m venv --without-pip "$last" ;;
    run)
        [ -e "$STATE/downloads" ] || exit 2
        while [ "$1" != python ]; do shift; done
        shift
        exec {real} "$@" ;;
    pip)
        [ ! -e "$STATE/fails" ] || exit 1
        for _ in $(seq 100); do [ -e "$STATE/go" ] && exit; sleep 0.1; done ;;
esac
"""
# Debian's Python, which cannot create a virtualenv with pip until python3-venv is
# installed.
PYTHON = """
case "$*" in
    *realpath*) echo "$0"; exit ;;
    *'import ensurepip'*) [ -e "$STATE/python3-venv" ]; exit ;;
    '-m venv '*)
        [ -e "$STATE/python3-venv" ] || exit 1
        {real} -m venv --without-pip "$3"
        for site in "$3"/lib/python3.*/site-packages; do
            echo 'import os, sys; print("pip", *sys.argv[1:], file=open(os.environ["LOG"], "a"))' >"$site/pip.py"
        done
        exit ;;
esac
exec {real} "$@"
"""
APT = """
echo "apt-get $* $DEBIAN_FRONTEND" >>"$LOG"
case "$1" in
    update) touch "$STATE/lists" ;;
    install) [ -e "$STATE/lists" ] && touch "$STATE/python3-venv" ;;
esac
"""


@dataclass
class Machine:
    """A machine with a controlled PATH and a clone of a minimal project."""

    directory: Path
    started: list[subprocess.Popen[str]] = field(default_factory=list)

    def __post_init__(self) -> None:
        for path in (self.root / "etcdops", self.bin, self.state):
            path.mkdir(parents=True)
        shutil.copy(ROOT / "inv", self.root)
        self.lock.write_text("# nothing\n")
        (self.root / "etcdops" / "__init__.py").touch()
        (self.root / "etcdops" / "cli.py").write_text(
            "import sys\ndef main():\n    print(*sys.argv[1:], sep='|')\n"
        )
        self.log.touch()
        (self.state / "go").touch()
        for name in (*TOOLS, "seq", "touch"):
            (self.bin / name).symlink_to(str(shutil.which(name)))
        (self.bin / "python3").symlink_to(REAL)

    @property
    def root(self) -> Path:
        return self.directory / "a project"

    @property
    def bin(self) -> Path:
        return self.directory / "bin"

    @property
    def state(self) -> Path:
        return self.directory / "state"

    @property
    def log(self) -> Path:
        return self.directory / "log"

    @property
    def lock(self) -> Path:
        return self.root / "requirements.lock"

    @property
    def venv(self) -> Path:
        return self.root / ".venv"

    def put(self, name: str, script: str) -> None:
        path = self.bin / name
        path.unlink(missing_ok=True)
        path.write_text(SH + script.replace("{real}", str(REAL)))
        path.chmod(0o755)

    def start(
        self,
        *words: str,
        program: Path | str = "",
        path: Path | None = None,
        **environment: str | None,
    ) -> subprocess.Popen[str]:
        env = {
            "PATH": f"{path}:{self.bin}" if path else str(self.bin),
            "HOME": str(self.directory),
            "LOG": str(self.log),
            "STATE": str(self.state),
            **environment,
        }
        process = subprocess.Popen(
            [str(program or self.root / "inv"), *words],
            cwd=self.directory,
            env={name: value for name, value in env.items() if value is not None},
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            text=True,
            start_new_session=True,
        )
        self.started.append(process)
        return process

    def inv(
        self,
        *words: str,
        program: Path | str = "",
        path: Path | None = None,
        **environment: str | None,
    ) -> tuple[int, str, str]:
        """Run ./inv, and return its exit code, stdout and stderr."""
        process = self.start(*words, program=program, path=path, **environment)
        out, err = process.communicate(timeout=30)
        return process.returncode, out, err

    def said(self, beginning: str) -> list[str]:
        """Return the log lines that start with ``beginning``."""
        return [
            line
            for line in self.log.read_text().splitlines()
            if line.startswith(beginning)
        ]

    def wait_for(self, beginning: str) -> None:
        deadline = time.monotonic() + 10
        while not self.said(beginning):
            assert time.monotonic() < deadline, f"'{beginning}' was never called"
            time.sleep(0.01)
