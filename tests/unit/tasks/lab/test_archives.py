"""How the lab obtains etcd.

apt, dpkg and go are replaced by shell scripts that log their arguments.
"""

import contextlib
import functools
import hashlib
import http.server
import os
import platform
import shutil
import tarfile
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path

import pytest

from dev import go_modules
from dev.go_modules import obtain_etcd
from etcdops.config.settings import ReleaseSection
from etcdops.errors import OpsError, UsageError
from etcdops.remote.hosts import release_archives
from etcdops.tasks.lab import apt, archives, debian
from etcdops.tasks.lab.process import ENVIRONMENT

REALLY_ASK = archives._is_official_server_reachable.__wrapped__  # bypasses the cache

# The fakes write stub binaries that report their version like etcd. They read $log and
# $refuse (the commands that should fail) from the environment.
PROGRAM = """
program() { mkdir -p "$1"; printf '#!/bin/sh\\necho "%s Version: %s"\\n' "$2" "$3" >"$1/$2"; chmod 755 "$1/$2"; }
echo "${0##*/} $*" >>"$log"
case " $refuse " in *" ${0##*/} "*) echo "E: ${0##*/} is out of order" >&2; exit 1 ;; esac
"""
FAKES = {
    "apt-get": """
        case "$1 $2" in
        indextargets*)
            echo "Docker|bookworm|https://docker.invalid/|docker.list:1"
            echo "Debian|bookworm-security|http://mirror.invalid/debian-security/|$fakes/security.list:1"
            echo "Debian|bookworm|http://mirror.invalid/debian/|$fakes/debian.sources:1" ;;
        *update) mkdir -p "$lists" && touch "$lists/x_Packages" ;;
        *download) shift 2; for name; do echo "$name" >"${name%%=*}.deb"; done ;;
        esac""",
    "apt-cache": """
        for version in 3.4.23-4+b4 3.5.16-4 3.5.30-2 3.8.0~rc1-1; do
            echo "etcd-server | $version | mirror suite/main amd64 Packages"
        done""",
    "dpkg-query": "echo bash installed; echo zsh config-files",
    "dpkg-deb": """
        read -r name <"$2"; version=${name#*=}; version=${version%%-*}
        case $name in
        etcd-client*) program "$3/usr/bin" etcdctl "$version" ;;
        *) program "$3/usr/bin" etcd "$version"
           case $version in 3.4.*) ;; *) program "$3/usr/bin" etcdutl "$version" ;; esac ;;
        esac""",
    "go": """
        cat go.mod >>"$log"
        version=$(sed -n 's|.*server/v3 v||p' go.mod)
        for name in server etcdctl etcdutl; do program "$6" "$name" "$version"; done""",
}


@dataclass
class Machine:
    """An offline Debian machine with a log of the commands that it has run."""

    directory: Path
    log: Path
    said: list[str]

    def asked(self, word: str) -> list[str]:
        lines = self.log.read_text().splitlines() if self.log.exists() else []
        return [line for line in lines if word in line]

    def lose(self, *names: str) -> None:
        for name in names:
            (self.directory / name).unlink()


@pytest.fixture
def machine(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Machine:
    fakes, log = tmp_path / "bin", tmp_path / "log"
    fakes.mkdir()
    for name, script in FAKES.items():
        (fakes / name).write_text(f"#!/bin/sh\n{PROGRAM}{script}\n")
        (fakes / name).chmod(0o755)
    (fakes / "debian.sources").write_text(f"Types: deb\nSigned-By: {debian.KEYRING}\n")
    for name in ("env", "sh", "cat", "chmod", "mkdir", "touch", "sed", "tar", "gzip"):
        (fakes / name).symlink_to(str(shutil.which(name)))
    for variable, value in (
        ("PATH", fakes),
        ("log", log),
        ("fakes", fakes),
        ("lists", tmp_path / "apt" / "lists"),
    ):
        monkeypatch.setitem(ENVIRONMENT, variable, str(value))
    monkeypatch.setattr(platform, "machine", lambda: "x86_64")
    monkeypatch.setattr(
        platform,
        "freedesktop_os_release",
        lambda: {"ID": "debian", "VERSION_CODENAME": "bookworm"},
    )
    monkeypatch.setattr(archives, "RELEASES", tmp_path / "releases")
    monkeypatch.setattr(go_modules, "GO_BIN_DIR", "/nowhere")
    monkeypatch.setattr(
        archives, "LATEST_PATCHES", {"3.5": "3.5.35", "3.6": "3.6.16", "3.7": "3.7.3"}
    )
    monkeypatch.setattr(archives, "_is_official_server_reachable", lambda: False)
    monkeypatch.setattr(apt, "APT_DIR", tmp_path / "apt")
    return Machine(fakes, log, [])


def refuse(monkeypatch: pytest.MonkeyPatch, *programs: str) -> None:
    monkeypatch.setitem(ENVIRONMENT, "refuse", " ".join(programs))


PACKAGED = dict.fromkeys(("3.4.23", "3.5.16", "3.5.30"), "repacking Debian's packages")
BUILT = dict.fromkeys(
    ("3.5.35", "3.6.16", "3.7.3"),
    "building it from the Go modules, which takes up to a minute",
)
ALL_BUILT = dict.fromkeys((*PACKAGED, *BUILT), BUILT["3.7.3"])


def offered() -> dict[str, str]:
    """Return the method by which the machine obtains each available version."""
    ways = {}
    for version in (*PACKAGED, *BUILT):
        with contextlib.suppress(UsageError):
            obtain_etcd(
                version,
                lambda said: ways.update([said.removeprefix("etcd ").split(": ")]),
            )
    return ways


@pytest.mark.parametrize(
    ("lost", "left"),
    [
        ([], PACKAGED | BUILT),
        (["go"], PACKAGED),
        (["apt-get"], ALL_BUILT),
        (["apt-cache"], ALL_BUILT),
        (["apt-get", "go"], {}),
    ],
)
def test_missing_tool_limits_the_available_versions(
    machine: Machine, lost: list[str], left: dict[str, str]
) -> None:
    machine.lose(*lost)
    assert offered() == left


def test_other_distributions_do_not_use_debian_packages(
    machine: Machine, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(platform, "freedesktop_os_release", lambda: {"ID": "fedora"})
    assert offered() == ALL_BUILT


@pytest.mark.parametrize("version", ["3.4.23", "3.5.16", "3.5.30", "3.5.35", "3.7.3"])
def test_archive_has_the_upstream_layout(machine: Machine, version: str) -> None:
    path = obtain_etcd(version, machine.said.append)
    top = f"etcd-v{version}-linux-amd64"
    assert path == archives.RELEASES / f"{top}.tar.gz"
    programs = (
        ["etcd", "etcdctl"] if version == "3.4.23" else ["etcd", "etcdctl", "etcdutl"]
    )
    with tarfile.open(path) as tar:
        assert tar.getnames() == [top, *(f"{top}/{name}" for name in programs)]
        assert {entry.mode for entry in tar} == {0o755}
        for name in programs:
            program = tar.extractfile(f"{top}/{name}")
            assert program
            assert f"Version: {version}".encode() in program.read()
    [said] = machine.said
    assert said.startswith(f"etcd {version}: ")
    assert list(archives.RELEASES.glob("making-*")) == []


def test_archive_is_built_only_once(machine: Machine) -> None:
    with ThreadPoolExecutor(3) as pool:
        paths = set(
            pool.map(lambda _: obtain_etcd("3.6.16", machine.said.append), range(3))
        )
    assert len(paths) == 1
    assert len(machine.asked("go build")) == 1
    machine.lose("go", "apt-get", "apt-cache")
    assert obtain_etcd("3.6.16", pytest.fail) in paths
    assert archives.newest(pytest.fail) == ("3.6.16", *paths)


def test_archive_is_reproducible(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    made = []
    for age in (1, 2):
        monkeypatch.setattr(time, "time", functools.partial(float, age))
        directory = tmp_path / str(age)
        directory.mkdir()
        for name in ("etcd", "etcdctl"):
            (directory / name).write_text(name)
            os.utime(directory / name, (age, age))
        made.append(archives.pack("3.4.23", "amd64", directory, directory).read_bytes())
    assert made[0] == made[1]


def test_go_build_pins_the_exact_version(machine: Machine) -> None:
    obtain_etcd("3.7.3", machine.said.append)
    for module in ("server", "etcdctl", "etcdutl"):
        assert machine.asked(f"require go.etcd.io/etcd/{module}/v3 v3.7.3")
    assert machine.asked("go build -mod=mod -trimpath")


@pytest.mark.parametrize(
    ("version", "program"),
    [("3.7.3", "go"), ("3.5.16", "dpkg-deb"), ("3.4.23", "apt-get")],
)
def test_a_failing_tool_is_named(
    machine: Machine, monkeypatch: pytest.MonkeyPatch, version: str, program: str
) -> None:
    apt.versions("etcd-server")
    refuse(monkeypatch, program)
    with pytest.raises(OpsError, match=f"{program} is out of order"):
        obtain_etcd(version, machine.said.append)
    assert not list(archives.RELEASES.glob("*.tar.gz"))
    monkeypatch.delitem(ENVIRONMENT, "refuse")
    assert obtain_etcd(version, machine.said.append).exists()


def test_unavailable_version_error_lists_the_alternatives(machine: Machine) -> None:
    machine.lose("go")
    with pytest.raises(
        UsageError, match=r"etcd 3\.6\.1 is not available on this machine$"
    ) as caught:
        obtain_etcd("3.6.1", machine.said.append)
    assert caught.value.hint.endswith("3.5.16, 3.5.30")


def test_leftovers_of_a_killed_run_are_removed(machine: Machine) -> None:
    (archives.RELEASES / "making-old").mkdir(parents=True)
    obtain_etcd("3.4.23", machine.said.append)
    assert not (archives.RELEASES / "making-old").exists()


# --- choosing the newest release ---


def test_newest_never_builds_from_source(machine: Machine) -> None:
    version, path = archives.newest(machine.said.append)
    assert (version, path.name) == ("3.5.30", "etcd-v3.5.30-linux-amd64.tar.gz")
    assert machine.asked("go ") == []


def test_newest_uses_a_cached_build_without_a_lookup(
    machine: Machine, monkeypatch: pytest.MonkeyPatch
) -> None:
    for version in ("3.7.3", "3.6.16", "3.5.35"):
        obtain_etcd(version, machine.said.append)
    monkeypatch.setattr(archives, "_available_versions", lambda: pytest.fail("asked"))
    assert archives.newest(pytest.fail)[0] == "3.7.3"


def test_newest_prefers_a_newer_package_to_an_old_cached_one(machine: Machine) -> None:
    obtain_etcd("3.4.23", machine.said.append)
    assert archives.newest(machine.said.append)[0] == "3.5.30"


def test_newest_fails_if_no_source_is_available(machine: Machine) -> None:
    machine.lose("go", "apt-get")
    with pytest.raises(OpsError, match="could not get etcd from either") as caught:
        archives.newest(machine.said.append)
    assert "release.archive" in caught.value.hint


# --- the official release ---


class Server(http.server.ThreadingHTTPServer):
    daemon_threads = True
    directory: Path
    silent: threading.Event | None = None


class Handler(http.server.SimpleHTTPRequestHandler):
    server: Server

    def __init__(self, request: object, client: object, server: Server) -> None:
        super().__init__(request, client, server, directory=str(server.directory))  # type: ignore[arg-type]

    def do_GET(self) -> None:
        if self.server.silent:
            self.server.silent.wait(20)
        with contextlib.suppress(ConnectionError):  # a probe does not read the body
            super().do_GET()

    def log_message(self, format: str, *args: object) -> None:
        pass


@pytest.fixture
def server(
    tmp_path: Path, machine: Machine, monkeypatch: pytest.MonkeyPatch
) -> Iterator[Server]:
    with Server(("127.0.0.1", 0), Handler) as server:
        server.directory = tmp_path / "site"
        server.directory.mkdir()
        thread = threading.Thread(target=server.serve_forever, args=(0.02,))
        thread.start()
        settings = ReleaseSection(
            url=f"http://127.0.0.1:{server.server_address[1]}/etcd-v{{version}}-linux-{{arch}}.tar.gz"
        )
        monkeypatch.setattr(archives, "ReleaseSection", lambda: settings)
        monkeypatch.setattr(archives, "_is_official_server_reachable", REALLY_ASK)
        yield server
        if server.silent:
            server.silent.set()
        server.shutdown()
        thread.join(10)


def publish(server: Server, version: str) -> bytes:
    programs = server.directory / "programs"
    programs.mkdir(exist_ok=True)
    for name in ("etcd", "etcdctl", "etcdutl"):
        (programs / name).write_bytes(
            b"\x7fELF\x02\x01\x01" + bytes(9) + b"\x02\x00\x3e\x00"
        )
    path = archives.pack(version, "amd64", programs, server.directory)
    data = path.read_bytes()
    with (server.directory / "SHA256SUMS").open("a") as sums:
        sums.write(f"{hashlib.sha256(data).hexdigest()}  {path.name}\n")
    return data


def test_official_release_is_used_if_its_server_responds(
    server: Server, machine: Machine, monkeypatch: pytest.MonkeyPatch
) -> None:
    data = publish(server, "3.7.3")
    monkeypatch.setattr(
        release_archives, "official_checksums", dict
    )  # the archive is fake, so it has no official checksum
    version, path = archives.newest(machine.said.append)
    assert (version, path.read_bytes()) == ("3.7.3", data)
    assert machine.said == ["etcd 3.7.3: downloading the official release"]
    assert obtain_etcd("3.7.3", pytest.fail) == path
    assert machine.asked("go ") == []


def test_newest_falls_back_after_a_checksum_mismatch(
    server: Server, machine: Machine, monkeypatch: pytest.MonkeyPatch
) -> None:
    data = publish(server, "3.6.16")
    publish(server, "3.7.3")
    monkeypatch.setattr(
        release_archives,
        "official_checksums",
        lambda: {"etcd-v3.7.3-linux-amd64.tar.gz": 64 * "0"},
    )
    version, path = archives.newest(machine.said.append)
    assert (version, path.read_bytes()) == ("3.6.16", data)
    assert any("etcd 3.7.3: " in said and "SHA-256" in said for said in machine.said)


def test_server_without_the_release_is_ignored(
    server: Server, machine: Machine
) -> None:
    assert archives.newest(machine.said.append)[0] == "3.5.30"


def test_unresponsive_server_times_out(
    server: Server, machine: Machine, monkeypatch: pytest.MonkeyPatch
) -> None:
    publish(server, "3.7.3")
    server.silent = threading.Event()
    monkeypatch.setattr(archives, "PROBE_TIMEOUT", 0.1)
    begin = time.monotonic()
    assert archives.newest(machine.said.append)[0] == "3.5.30"
    assert time.monotonic() - begin < 10


# --- private apt configuration ---


def test_every_suite_uses_the_machines_mirror(machine: Machine) -> None:
    keyring = "/usr/share/keyrings/debian-archive-keyring.gpg"
    assert debian.sources(["trixie", "testing"]) == "".join(
        f"deb [signed-by={keyring} target=Packages] http://mirror.invalid/debian/"
        f" {suite} main\n"
        for suite in ("trixie", "testing")
    )


@pytest.mark.parametrize(
    ("source", "options"),
    [
        (
            "deb [arch=amd64 signed-by=/etc/apt/our.gpg] http://mirror.invalid/debian",
            f"[signed-by={debian.KEYRING},/etc/apt/our.gpg target=Packages]",
        ),
        ("deb http://mirror.invalid/debian bookworm main", "[target=Packages]"),
    ],
)
def test_a_mirror_may_sign_with_its_own_key(
    machine: Machine, source: str, options: str
) -> None:
    (machine.directory / "debian.sources").write_text(source)
    assert debian.sources(["trixie"]).startswith(f"deb {options} http://mirror.invalid")


def test_ubuntu_uses_the_public_debian_mirror_and_keyring(
    machine: Machine, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(platform, "freedesktop_os_release", lambda: {"ID": "ubuntu"})
    keyring = machine.directory / "debian.gpg"
    monkeypatch.setattr(debian, "KEYRING", str(keyring))
    debian.install_missing(machine.said.append, {})
    keyring.touch()
    debian.install_missing(machine.said.append, {})
    assert machine.said == ["installing debian-archive-keyring"]
    assert debian.sources(["trixie"]) == (
        f"deb [signed-by={keyring} target=Packages] http://deb.debian.org/debian/"
        " trixie main\n"
    )


def test_apt_state_is_separate_from_the_systems(machine: Machine) -> None:
    assert apt.versions("etcd-server") == [
        "3.4.23-4+b4",
        "3.5.16-4",
        "3.5.30-2",
        "3.8.0~rc1-1",
    ]
    for line in machine.asked("apt-"):
        assert "indextargets" in line or f"--config-file={apt.APT_DIR}/apt.conf" in line
    conf = (apt.APT_DIR / "apt.conf").read_text()
    assert f'Dir::State "{apt.APT_DIR}";' in conf
    sources = (apt.APT_DIR / "sources" / "lab.list").read_text()
    assert sources.count("http://mirror.invalid/debian/") == len(apt.SUITES)


def test_lists_are_fetched_once_a_day(machine: Machine) -> None:
    for _ in range(2):
        apt.versions("etcd-server")
    assert len(machine.asked("update")) == 1
    yesterday = time.time() - apt.DAY - 1
    os.utime(apt.APT_DIR / "fresh", (yesterday, yesterday))
    apt.versions("etcd-server")
    assert len(machine.asked("update")) == 2


def test_failed_update_is_an_error_only_without_any_list(
    machine: Machine, monkeypatch: pytest.MonkeyPatch
) -> None:
    """If the package lists of some suites exist, they are used."""
    refuse(monkeypatch, "apt-get")
    (apt.APT_DIR / "sources").mkdir(parents=True)
    monkeypatch.setattr(debian, "sources", lambda suites: "")
    with pytest.raises(OpsError, match="apt-get is out of order"):
        apt.versions("etcd-server")
    (apt.APT_DIR / "lists" / "x_Packages").touch()
    assert "3.5.16-4" in apt.versions("etcd-server")


def test_failed_download_refreshes_the_package_lists(
    machine: Machine, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    apt.versions("etcd-server")
    refuse(monkeypatch, "apt-get")
    with pytest.raises(OpsError):
        apt.fetch(["etcd-server=3.5.16-4"], tmp_path)
    monkeypatch.delitem(ENVIRONMENT, "refuse")
    apt.fetch(["etcd-server=3.5.16-4"], tmp_path)
    assert len(machine.asked("update")) == 2


def test_installed_package_is_never_requested(machine: Machine) -> None:
    debian.install(["bash"], pytest.fail)
    debian.install(["bash", "fish", "zsh"], machine.said.append)
    assert machine.said == ["installing fish, zsh"]
    assert machine.asked("apt-get") == [
        "apt-get install --yes --no-install-recommends fish zsh"
    ]


@pytest.mark.parametrize("is_cached", [False, True])
def test_newest_ignores_an_unsupported_release(
    machine: Machine, monkeypatch: pytest.MonkeyPatch, is_cached: bool
) -> None:
    monkeypatch.setattr(apt, "versions", lambda _: ["3.5.30-2", "3.99.1-1"])
    if is_cached:
        archives.obtain("3.99.1", machine.said.append)
    version, _ = archives.newest(machine.said.append)
    assert version == "3.5.30"


def test_newest_cached_release_is_chosen_by_number(machine: Machine) -> None:
    archives.RELEASES.mkdir(exist_ok=True)
    for version in ("3.6.9", "3.6.18"):
        archives._archive(version).touch()
    assert archives.newest(print)[0] == "3.6.18"
