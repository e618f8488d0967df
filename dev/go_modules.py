"""Build binaries from Go modules, such as etcd releases that cannot be downloaded."""

import shutil
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path

from etcdops.tasks.lab import archives
from etcdops.tasks.lab.process import ENVIRONMENT, run

# Go's official installation directory, which is not on sudo's PATH.
GO_BIN_DIR = "/usr/local/go/bin"
BUILD_TIMEOUT = 900.0
BUILD_FLAGS = ("-trimpath", "-ldflags=-s -w")


def obtain_etcd(version: str, report: Callable[[str], None]) -> Path:
    """Return the release archive for an etcd version.

    Use a cached archive, a download or Debian's packages if possible. Otherwise, build
    the release from its Go modules.
    """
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
    """Return the path of the go binary, or None if it is not installed."""
    return shutil.which("go", path=f"{ENVIRONMENT['PATH']}:{GO_BIN_DIR}")


def versions(module: str) -> list[str]:
    """Return a module's published versions, such as 3.7.0-rc.0, oldest first."""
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
    """Build ``packages`` in ``directory``, and return the directory of binaries.

    ``modules`` maps each required module to its version. `go install MODULE@VERSION`
    rejects modules with replace directives, so a temporary module requires them
    instead.
    """
    requires = "".join(
        f"require {module} v{version}\n" for module, version in modules.items()
    )
    (directory / "go.mod").write_text(f"module lab\n\ngo 1.21\n\n{requires}")
    # -mod=mod lets go complete go.mod and go.sum.
    flags = ["-mod=mod", *BUILD_FLAGS, "-o", f"{directory}/bin/"]
    run_go(directory, "build", *flags, *packages, log=log)
    return directory / "bin"


def run_go(directory: Path, *args: str, log: Path | None = None) -> str:
    """Run go on the module in ``directory``, regardless of the user's GOFLAGS."""
    environment = ["CGO_ENABLED=0", "GOFLAGS=-buildvcs=false", "GOWORK=off"]
    return run(
        ["env", f"--chdir={directory}", *environment, find_go() or "go", *args],
        log=log,
        seconds=BUILD_TIMEOUT,
    )
