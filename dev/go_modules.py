"""Build programs from Go modules, such as a release of etcd that this machine cannot
get otherwise."""

from __future__ import annotations

import shutil
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path

from etcdops.tasks.lab import archives
from etcdops.tasks.lab.process import ENVIRONMENT, run

# Go's instructions install it there, and sudo's PATH does not have it
GO_BIN_DIR = "/usr/local/go/bin"
BUILD_TIMEOUT = 900.0


def obtain_etcd(version: str, report: Callable[[str], None]) -> Path:
    """The archive of an etcd release: ready, downloaded, from Debian's packages, or
    else built from its modules."""
    return archives.obtain(version, report, _build_etcd if find_go() else None)


def _build_etcd(version: str, directory: Path) -> Path:
    modules = [
        f"go.etcd.io/etcd/{name}/v3" for name in ("server", "etcdctl", "etcdutl")
    ]
    built = build(
        directory,
        dict.fromkeys(modules, version),
        modules,
        log=archives.RELEASES / "build.log",
    )
    (built / "server").rename(built / "etcd")
    return built


def find_go() -> str | None:
    """Where Go is on this machine, or None."""
    return shutil.which("go", path=f"{ENVIRONMENT['PATH']}:{GO_BIN_DIR}")


def versions(module: str) -> list[str]:
    """The published versions of a module, the oldest first, such as 3.7.0-rc.0."""
    output = run(
        [
            "env",
            "GOFLAGS=-mod=mod",
            "GOWORK=off",
            find_go() or "go",
            "list",
            "-m",
            "-versions",
            module,
        ]
    )
    return [word.removeprefix("v") for word in output.split()[1:]]


def build(
    directory: Path, modules: Mapping[str, str], packages: Sequence[str], *, log: Path
) -> Path:
    """Build ``packages`` in ``directory``, and return the folder with the programs.
    ``modules``: the version of each.

    `go install MODULE@VERSION` refuses modules with replace lines, so a module of our
    own requires them.
    """
    requires = "".join(
        f"require {module} v{version}\n" for module, version in modules.items()
    )
    (directory / "go.mod").write_text(f"module lab\n\ngo 1.21\n\n{requires}")
    # lets go complete go.mod and go.sum
    environment = ["CGO_ENABLED=0", "GOFLAGS=-mod=mod", "GOWORK=off"]
    argv = [
        find_go() or "go",
        "build",
        "-trimpath",
        "-ldflags=-s -w",
        "-o",
        f"{directory}/bin/",
        *packages,
    ]
    run(
        ["env", f"--chdir={directory}", *environment, *argv],
        log=log,
        seconds=BUILD_TIMEOUT,
    )
    return directory / "bin"
