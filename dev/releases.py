"""dev.releases: find new etcd releases and report how they affect etcdops."""

import contextlib
import itertools
import re
import socket
import subprocess
import sys
import tarfile
import tempfile
import time
import urllib.parse
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import TYPE_CHECKING

from etcdops.config.settings import ReleaseSection
from etcdops.errors import OpsError
from etcdops.formats.etcd import messages, releases
from etcdops.formats.etcd.releases import archive_root_dir, minor, parse_version
from etcdops.remote.hosts import release_archives
from etcdops.remote.hosts.release_archives import NotFound, fetch_text, open_url
from etcdops.tasks.lab.process import ENVIRONMENT
from etcdops.tasks.lab.process import run as run_program

from . import go_modules
from .packages import call, install

if TYPE_CHECKING:
    from etcdops.remote.runs.run import Run

SERVER = "go.etcd.io/etcd/server/v3"  # available since etcd 3.5
START_TIMEOUT = 30.0
TESTS = (
    "tests/unit/formats/etcd",
    "tests/lab/status/test_messages.py",
    "tests/lab/upgrade/test_upgrade.py",
)
# The kinds of things to compare, and where etcdops depends on each.
USED_IN = {
    "flag": "etcdops/formats/etcd/flags.py",
    "metric": "templates/monitoring/ and etcdops/tasks/monitoring/",
    "message": "etcdops/formats/etcd/messages.py",
}


def review(run: Run, *, update: bool) -> None:
    """Compare new etcd releases with the known ones, and add missing checksums.

    With ``update``, also write the new versions to ``releases.LATEST_PATCHES`` and run
    ``TESTS``, which read their versions from there.
    """
    run.ui.step("List the etcd releases")
    new = newer_than(releases.LATEST_PATCHES, go_modules.versions(SERVER))
    for version, known in new.items():
        run.ui.step(f"Compare etcd {version} with {known}")
        before, after = (
            _describe(go_modules.obtain_etcd(release, run.ui.line))
            for release in (known, version)
        )
        for line in differences(before, after):
            run.ui.result(f"{version}: {line}")
    run.ui.step(f"Update {release_archives.OFFICIAL_SUMS.name}")
    try:
        run.ui.line(f"{add_sums(ReleaseSection().url)} new")
    except OpsError as error:
        run.ui.line(f"could not update the checksums: {error}")
    if not new:
        run.ui.result(
            "etcdops knows the latest releases:"
            f" {', '.join(releases.LATEST_PATCHES.values())}"
        )
    elif update:
        table = Path(releases.__file__)
        table.write_text(with_newest(table.read_text(), new))
        for version in new:
            if minor(version) not in releases.LATEST_PATCHES:
                raise OpsError(
                    f"{version} is a new minor version, which no test would run yet",
                    hint="add it first: CONTRIBUTING.md#support-a-new-etcd-release",
                )
        install(run)
        run.ui.step(f"Test upgrades; to repeat: inv test -- {' '.join(TESTS)}")
        call([sys.executable, "-m", "pytest", *TESTS, *run.words])
        run.ui.result(
            "the tests passed; list the new releases in docs/limits.md, then run inv"
            " test"
        )
    else:
        run.ui.result(f"new: {', '.join(new)}; to add them: inv dev.releases --update")


def newer_than(newest: dict[str, str], published: Iterable[str]) -> dict[str, str]:
    """Map the latest new release of each minor version to its known predecessor.

    An example result is {"3.7.4": "3.7.3"}. For a new minor version, the predecessor is
    the newest known release overall. Prereleases are ignored.
    """
    last: dict[str, str] = {}
    for version in sorted(
        (text for text in published if re.fullmatch(r"\d+\.\d+\.\d+", text)),
        key=parse_version,
    ):
        last[minor(version)] = version
    predecessors = {
        version: newest.get(line, [*newest.values()][-1])
        for line, version in last.items()
    }
    return {
        version: known
        for version, known in predecessors.items()
        if parse_version(version) > parse_version(known)
    }


def with_newest(table: str, new: dict[str, str]) -> str:
    """Return the source of releases.py with ``LATEST_PATCHES`` updated.

    New minor versions are not added.
    """
    for version, known in new.items():
        table = table.replace(
            f'"{minor(version)}": "{known}"', f'"{minor(version)}": "{version}"'
        )
    return table


def differences(
    before: dict[str, set[str]], after: dict[str, set[str]]
) -> Iterator[str]:
    """Yield what a release removed or added, with the files to review."""
    for kind, where in USED_IN.items():
        for change, texts in (
            ("removed", before[kind] - after[kind]),
            ("new", after[kind] - before[kind]),
        ):
            if texts:
                yield f"{change} {kind} {', '.join(sorted(texts))}; see {where}"


def _describe(archive: Path) -> dict[str, set[str]]:
    """Return a release's flags with their defaults, metrics and known messages."""
    with tempfile.TemporaryDirectory() as scratch, tarfile.open(archive) as tar:
        tar.extractall(scratch, filter="data")
        (directory,) = Path(scratch).iterdir()
        output = run_program([directory / "etcd", "--help"])
        return {
            "flag": {
                line.strip()
                for line in output.splitlines()
                if line.lstrip().startswith("--")
            },
            "metric": set(
                re.findall(r"^# TYPE (\S+)", _metrics(directory), re.MULTILINE)
            ),
            "message": _known_messages_in(
                b"".join(
                    path.read_bytes() for path in directory.iterdir() if path.is_file()
                )
            ),
        }


def _known_messages_in(code: bytes) -> set[str]:
    """Return the patterns from ``messages`` that occur in the binaries' ``code``.

    ``%d`` in a format string is treated as a number.
    """
    code = code.replace(b"%d", b"0")
    texts = [
        text
        for name, text in vars(messages).items()
        if name.isupper() and isinstance(text, str)
    ]
    patterns = "|".join(
        [*texts, *itertools.chain(*messages.IN_SCRIPTS.values())]
    ).split("|")
    return {text for text in patterns if re.search(text.encode(), code)}


def _metrics(directory: Path) -> str:
    """Start a temporary member on the loopback interface and return its metrics."""
    with socket.socket() as free:
        free.bind(("127.0.0.1", 0))
        url = f"http://127.0.0.1:{free.getsockname()[1]}"
    flags = [
        f"--data-dir={directory}/data",
        "--listen-peer-urls=http://127.0.0.1:0",
        "--log-outputs=/dev/null",
    ]
    flags += [f"--listen-client-urls={url}", f"--advertise-client-urls={url}"]
    process = subprocess.Popen(
        [directory / "etcd", *flags], env=ENVIRONMENT, stderr=subprocess.DEVNULL
    )
    try:
        deadline = time.monotonic() + START_TIMEOUT
        while time.monotonic() < deadline:
            # Requests fail until etcd is ready.
            with contextlib.suppress(OpsError):
                open_url(f"{url}/health").close()
                return fetch_text(f"{url}/metrics")
            time.sleep(0.1)  # avoid a busy loop
        raise OpsError(f"etcd did not start within {START_TIMEOUT:g} s")
    finally:
        process.kill()
        process.wait()


def add_sums(release_url: str) -> int:
    """Add the missing official SHA-256 sums from etcd's release pages.

    Return how many were added.
    """
    known = release_archives.official_checksums()
    sums: dict[str, str] = {}
    for line in releases.SUPPORTED_MINORS:
        prefix = f"etcd-v{line}."
        last = max(_version_in(name)[2] for name in known if name.startswith(prefix))
        for patch in itertools.count():
            names = {
                f"{archive_root_dir(f'{line}.{patch}', arch)}.tar.gz"
                for arch in ("amd64", "arm64")
            }
            if names <= known.keys():
                continue
            url = release_url.format(version=f"{line}.{patch}", arch="amd64")
            try:
                published = fetch_text(urllib.parse.urljoin(url, "SHA256SUMS"))
            except NotFound:
                if patch > last:
                    break
                continue  # some releases were never published
            lines = re.findall(r"^(\w{64}) [ *](\S+)$", published, re.MULTILINE)
            sums |= {name: digest for digest, name in lines if name in names}
    _write_sums(known | sums)
    return len(sums.keys() - known.keys())


def _write_sums(sums: dict[str, str]) -> None:
    path = release_archives.OFFICIAL_SUMS
    header = [line for line in path.read_text().splitlines() if line.startswith("#")]
    names = sorted(sums, key=lambda name: (_version_in(name), name))
    path.write_text(
        "\n".join([*header, *(f"{sums[name]}  {name}" for name in names)]) + "\n"
    )


def _version_in(name: str) -> tuple[int, ...]:
    return parse_version(name.split("-")[1].removeprefix("v"))
