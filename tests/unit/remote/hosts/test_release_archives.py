"""Tests for downloading and verifying release archives.

A local web server simulates interrupted and stalled transfers, wrong content and
missing files.
"""

import gzip
import hashlib
import http.server
import io
import os
import random
import re
import resource
import socket
import ssl
import struct
import tarfile
import threading
import time
import urllib.request
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime, timedelta
from functools import partial
from pathlib import Path

import pytest

from etcdops.atomic_file import file_lock
from etcdops.config.settings import Member, PkiSection, ReleaseSection
from etcdops.errors import OpsError, UsageError
from etcdops.formats.etcd.releases import LATEST_PATCHES, Archive, architecture
from etcdops.pki.keystore import Keystore
from etcdops.remote.hosts import release_archives
from etcdops.remote.hosts.release_archives import ReleaseArchives, official_checksums
from tests.support.builders.keystore import make_ca, make_leaves

# This release does not exist, so etcdops has no built-in checksum for it.
VERSION, ARCH = "3.6.98", "amd64"
NAME = f"etcd-v{VERSION}-linux-{ARCH}.tar.gz"
TOP = NAME.removesuffix(".tar.gz")
PROGRAMS = ("etcd", "etcdctl", "etcdutl")
NEWEST_RELEASES = tuple(LATEST_PATCHES.values())  # before conftest.py pins them


def tar_gz(files: dict[str, bytes]) -> bytes:
    packed = io.BytesIO()
    with tarfile.open(fileobj=packed, mode="w:gz", compresslevel=1) as tar:
        for name, content in files.items():
            entry = tarfile.TarInfo(name)
            entry.size, entry.mode = len(content), 0o755
            tar.addfile(entry, io.BytesIO(content))
    return packed.getvalue()


def official(
    version: str = VERSION, arch: str = ARCH, without: str = ""
) -> dict[str, bytes]:
    """Return the files of an official archive, filled with incompressible data."""
    noise = random.Random(version + arch).randbytes(100_000)
    return {
        f"etcd-v{version}-linux-{arch}/{name}": noise
        for name in (*PROGRAMS, "README.md")
        if name != without
    }


GOOD = tar_gz(official())


def sums(data: bytes, name: str = NAME) -> bytes:
    return f"{'0' * 64}  another-file.zip\n{hashlib.sha256(data).hexdigest()}  {name}\n".encode()


class Site(http.server.ThreadingHTTPServer):
    """A web server with configurable files and faults, which logs each request."""

    daemon_threads = True
    scheme = "http"

    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), Handler)
        self.files = {f"/{NAME}": GOOD, "/SHA256SUMS": sums(GOOD)}
        self.status: dict[str, int] = {}
        # The fault for each successive download: "cut", "reset" or "stall".
        self.breaks: list[str] = []
        self.log: list[str] = []
        self.on_archive: Callable[[], object] = lambda: None
        self.finish = threading.Event()

    @property
    def url(self) -> str:
        return f"{self.scheme}://127.0.0.1:{self.server_address[1]}"

    def asked(self, path: str) -> int:
        """Return how many times ``path`` was requested."""
        return sum(request.endswith(path) for request in self.log)


class Handler(http.server.BaseHTTPRequestHandler):
    server: Site

    def do_GET(self) -> None:
        site = self.server
        site.log.append(self.path)
        path = re.sub(r"^http://[^/]+", "", self.path)
        data = site.files.get(path)
        if path in site.status or data is None:
            self.send_error(site.status.get(path, 404))
            return
        self.send_response(200)
        self.send_header("Content-Length", str(len(data)))
        self.end_headers()
        if path == "/SHA256SUMS":
            self.wfile.write(data)
            return
        site.on_archive()
        how = site.breaks.pop(0) if site.breaks else ""
        if not how:
            self.wfile.write(data)
            return
        self.wfile.write(data[: len(data) // 2])
        self.wfile.flush()
        if how == "stall":
            site.finish.wait(10)
        elif how == "reset":
            self.connection.setsockopt(
                socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0)
            )
        self.close_connection = True

    def log_message(self, format: str, *args: object) -> None:
        pass


@pytest.fixture
def site(monkeypatch: pytest.MonkeyPatch) -> Iterator[Site]:
    for variable in ("http_proxy", "HTTP_PROXY", "all_proxy", "ALL_PROXY"):
        monkeypatch.delenv(variable, raising=False)
    with Site() as server:
        thread = threading.Thread(target=server.serve_forever, args=(0.02,))
        thread.start()
        yield server
        server.finish.set()
        server.shutdown()
        thread.join(10)


@pytest.fixture
def cache(tmp_path: Path) -> Path:
    return tmp_path / "cache" / "etcdops"


def releases(site: Site, cache: Path, **settings: object) -> ReleaseArchives:
    url = f"{site.url}/etcd-v{{version}}-linux-{{arch}}.tar.gz"
    return ReleaseArchives(
        ReleaseSection.model_validate({"url": url, **settings}), Path, cache
    )


def left_in(cache: Path) -> set[str]:
    """Return the suffixes of the files in the cache."""
    return {
        path.suffix
        for path in cache.rglob("*")
        if path.is_file() and path.name != "lock"
    }


@pytest.mark.parametrize(
    ("machine", "arch"),
    [
        ("x86_64", "amd64"),
        ("aarch64", "arm64"),
        ("arm64", "arm64"),
        ("armv7l", None),
        ("ppc64le", None),
    ],
)
def test_machine_type_maps_to_a_release_architecture(
    machine: str, arch: str | None
) -> None:
    assert architecture(machine) == arch


@pytest.mark.parametrize("arch", ["amd64", "arm64"])
def test_newest_releases_have_built_in_checksums(arch: str) -> None:
    """`inv dev.releases` adds them when it can reach etcd's release pages.

    Until then, the SHA256SUMS file next to the archive is used.
    """
    not_yet = {
        "3.4.45": "3.4.27",
        "3.5.37": "3.5.36",
        "3.6.18": "3.6.17",
        "3.7.5": "3.7.4",
    }
    versions = [not_yet.get(version, version) for version in NEWEST_RELEASES]
    assert {
        f"etcd-v{version}-linux-{arch}.tar.gz" for version in versions
    } <= official_checksums().keys(), "add them with `./inv dev.releases`"


# Availability check


@pytest.mark.parametrize("pinned", [True, False])
def test_check_finds_a_release_without_a_download(
    site: Site, cache: Path, pinned: bool
) -> None:
    site.files = {f"/{NAME}": GOOD, **({} if pinned else {"/SHA256SUMS": sums(GOOD)})}
    known = {"sha256": hashlib.sha256(GOOD).hexdigest()} if pinned else {}
    releases(site, cache, **known).check_available(VERSION, "amd64")
    assert left_in(cache) == set()


@pytest.mark.parametrize("pinned", [True, False])
def test_check_finds_a_missing_release(site: Site, cache: Path, pinned: bool) -> None:
    site.files = {}
    known = {"sha256": 64 * "a"} if pinned else {}
    with pytest.raises(OpsError, match=r"3\.6\.99"):
        releases(site, cache, **known).check_available("3.6.99", "amd64")


def test_check_uses_the_cache(site: Site, cache: Path) -> None:
    site.files = {f"/{NAME}": GOOD, "/SHA256SUMS": sums(GOOD)}
    releases(site, cache).obtain(VERSION, "amd64")
    site.files = {}
    releases(site, cache).check_available(VERSION, "amd64")


def test_check_validates_a_local_archive(
    site: Site, tmp_path: Path, cache: Path
) -> None:
    file = tmp_path / NAME
    file.write_bytes(GOOD)
    releases(site, cache, archive=str(file)).check_available(VERSION, "amd64")
    file.write_bytes(GOOD[:-4000])
    with pytest.raises(OpsError, match=r"not a valid tar\.gz"):
        releases(site, cache, archive=str(file)).check_available(VERSION, "amd64")


# Downloads


def test_download_is_cached_and_reports_progress(site: Site, cache: Path) -> None:
    heard: list[tuple[str, int, int]] = []
    settings = ReleaseSection(url=f"{site.url}/etcd-v{{version}}-linux-{{arch}}.tar.gz")
    archive = ReleaseArchives(
        settings, Path, cache, lambda *step: heard.append(step)
    ).obtain(VERSION, ARCH)
    assert archive.path.read_bytes() == GOOD
    digest = hashlib.sha256(GOOD).hexdigest()
    assert archive == Archive(VERSION, ARCH, cache / digest / NAME, digest, len(GOOD))
    assert archive.members == (f"{TOP}/etcd", f"{TOP}/etcdctl", f"{TOP}/etcdutl")
    assert heard[-1] == (NAME, len(GOOD), len(GOOD))
    assert left_in(cache) == {".gz", ""}


def test_second_run_needs_no_server(site: Site, cache: Path) -> None:
    first = releases(site, cache).obtain(VERSION, ARCH)
    site.log.clear()
    assert releases(site, cache).obtain(VERSION, ARCH) == first
    assert site.log == []


@pytest.mark.parametrize("how", ["cut", "reset"])
def test_interrupted_download_is_retried(site: Site, cache: Path, how: str) -> None:
    site.breaks = [how] * (release_archives.TRIES - 1)
    assert releases(site, cache).obtain(VERSION, ARCH).path.read_bytes() == GOOD
    assert site.asked(NAME) == release_archives.TRIES


def test_download_fails_if_every_attempt_is_interrupted(
    site: Site, cache: Path
) -> None:
    site.breaks = ["cut"] * release_archives.TRIES
    with pytest.raises(OpsError, match=r"interrupted: received only \d+ of \d+ bytes"):
        releases(site, cache).obtain(VERSION, ARCH)
    assert left_in(cache) == set()


def test_stalled_download_is_retried(
    site: Site, cache: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(release_archives, "TIMEOUT", 0.2)
    site.breaks = ["stall"]
    begin = time.monotonic()
    assert releases(site, cache).obtain(VERSION, ARCH).path.read_bytes() == GOOD
    assert time.monotonic() - begin < 5


def test_a_damaged_cache_is_replaced(site: Site, cache: Path) -> None:
    path = releases(site, cache).obtain(VERSION, ARCH).path
    path.write_bytes(GOOD[:-1])
    assert releases(site, cache).obtain(VERSION, ARCH).path.read_bytes() == GOOD


def test_two_runs_at_once_download_once(site: Site, cache: Path) -> None:
    both_know_the_sum = threading.Barrier(2)

    def on_archive() -> None:
        site.finish.wait(10)

    site.on_archive = on_archive

    def run() -> bytes:
        both_know_the_sum.wait(10)
        return (
            releases(site, cache, sha256=hashlib.sha256(GOOD).hexdigest())
            .obtain(VERSION, ARCH)
            .path.read_bytes()
        )

    with ThreadPoolExecutor(2) as pool:
        runs = [pool.submit(run) for _ in range(2)]
        lock = cache / hashlib.sha256(GOOD).hexdigest() / "lock"
        for _ in range(1000):
            if lock.exists() and site.asked(NAME):
                break
            threading.Event().wait(0.01)
        site.finish.set()
        assert [future.result(20) for future in runs] == [GOOD, GOOD]
    assert site.asked(NAME) == 1


def test_file_lock_times_out(tmp_path: Path) -> None:
    with (
        file_lock(tmp_path / "lock", 5, "nobody"),
        pytest.raises(OpsError, match="another run has been downloading"),
        file_lock(tmp_path / "lock", 0, "another run has been downloading"),
    ):
        pytest.fail("locked twice")


def test_download_uses_the_proxy_from_the_environment(
    site: Site, cache: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("http_proxy", site.url)
    monkeypatch.delenv("no_proxy", raising=False)
    # urllib reads the environment only once per process.
    monkeypatch.setattr(urllib.request, "_opener", None)
    settings = ReleaseSection(
        url=f"http://releases.invalid/{NAME}", sha256=hashlib.sha256(GOOD).hexdigest()
    )
    assert (
        ReleaseArchives(settings, Path, cache).obtain(VERSION, ARCH).path.read_bytes()
        == GOOD
    )
    assert site.log[0] == f"http://releases.invalid/{NAME}"


def test_plain_http_url_requires_a_pinned_sha256(cache: Path) -> None:
    settings = ReleaseSection(url="http://releases.invalid/{version}.tar.gz")
    for ask in (
        ReleaseArchives(settings, Path, cache).check_available,
        ReleaseArchives(settings, Path, cache).obtain,
    ):
        with pytest.raises(
            UsageError, match=r"3\.6\.98\.tar\.gz: .* plain http"
        ) as caught:
            ask(VERSION, ARCH)
        assert "release.sha256" in caught.value.hint


def test_known_release_uses_the_built_in_checksum(site: Site, cache: Path) -> None:
    data = tar_gz(official("3.6.14"))
    name = NAME.replace(VERSION, "3.6.14")
    site.files = {f"/{name}": data, "/SHA256SUMS": sums(data, name)}
    official_sum = "ffe840ff9295808e88cce2794a18a5ac87f12a5203c8314d0bf6aa119b41bac5"
    with pytest.raises(OpsError, match=f"but it should be {official_sum}") as caught:
        releases(site, cache).obtain("3.6.14", ARCH)
    assert "release.sha256" in caught.value.hint
    # A custom build is accepted if its checksum is pinned.
    own = releases(site, cache, sha256=hashlib.sha256(data).hexdigest())
    assert own.obtain("3.6.14", ARCH).path.read_bytes() == data
    assert site.asked("SHA256SUMS") == 0


def test_built_in_checksums_are_well_formed_and_unique() -> None:
    """A widely copied list has the two architectures of 3.5.2 swapped."""
    sums = release_archives.official_checksums()
    assert sums["etcd-v3.5.2-linux-amd64.tar.gz"].startswith("256cad725542")
    assert all(
        re.fullmatch(r"etcd-v3\.\d\.\d+-linux-(amd64|arm64)\.tar\.gz", name)
        for name in sums
    )
    assert len(set(sums.values())) == len(sums) > 100


def test_file_url_works_and_requires_sha256sums(tmp_path: Path, cache: Path) -> None:
    (tmp_path / NAME).write_bytes(GOOD)
    settings = ReleaseSection(url=f"file://{tmp_path}/{NAME}")
    with pytest.raises(OpsError, match="SHA256SUMS: no such file"):
        ReleaseArchives(settings, Path, cache).obtain(VERSION, ARCH)
    (tmp_path / "SHA256SUMS").write_bytes(sums(GOOD))
    assert (
        ReleaseArchives(settings, Path, cache).obtain(VERSION, ARCH).path.read_bytes()
        == GOOD
    )


def test_full_disk_leaves_no_files(site: Site, cache: Path) -> None:
    before = resource.getrlimit(resource.RLIMIT_FSIZE)
    resource.setrlimit(resource.RLIMIT_FSIZE, (len(GOOD) // 2, before[1]))
    try:
        with pytest.raises(OpsError, match="cannot be written: File too large"):
            releases(site, cache).obtain(VERSION, ARCH)
    finally:
        resource.setrlimit(resource.RLIMIT_FSIZE, before)
    assert left_in(cache) == set()


# Missing or wrong files on the server


def test_wrong_sha256_is_refused(site: Site, cache: Path) -> None:
    site.files[f"/{NAME}"] = tar_gz(official(without="README.md"))
    with pytest.raises(
        OpsError, match=f"{NAME}: its SHA-256 is .*, but it should be"
    ) as caught:
        releases(site, cache).obtain(VERSION, ARCH)
    assert "do not use" in caught.value.hint
    assert left_in(cache) == set()


def test_web_page_instead_of_the_archive_is_rejected(site: Site, cache: Path) -> None:
    site.files[f"/{NAME}"] = b"<html>Please log in</html>"
    with pytest.raises(OpsError, match="its SHA-256 is") as caught:
        releases(site, cache).obtain(VERSION, ARCH)
    assert "may be an error page from a proxy" in caught.value.hint


@pytest.mark.parametrize(
    ("broken", "message", "hint"),
    [
        ({"files": {}}, rf"/{NAME}: 404 Not Found", "cluster.version"),
        (
            {"files": {f"/{NAME}": GOOD}},
            "/SHA256SUMS: no such file",
            "release.sha256",
        ),
        (
            {"files": {f"/{NAME}": GOOD, "/SHA256SUMS": b""}},
            f"SHA256SUMS: has no checksum for {NAME}",
            "release.sha256",
        ),
        (
            {"files": {f"/{NAME}": GOOD, "/SHA256SUMS": sums(GOOD, NAME + ".asc")}},
            f"SHA256SUMS: has no checksum for {NAME}",
            "release.sha256",
        ),
        ({"status": {f"/{NAME}": 404}}, rf"/{NAME}: 404 Not Found", "cluster.version"),
        (
            {"status": {f"/{NAME}": 503}},
            rf"/{NAME}: 503 Service Unavailable",
            "release.archive",
        ),
        (
            {"status": {"/SHA256SUMS": 403}},
            "/SHA256SUMS: 403 Forbidden",
            "release.archive",
        ),
    ],
)
def test_missing_file_on_the_server_is_reported_with_a_hint(
    site: Site, cache: Path, broken: dict[str, object], message: str, hint: str
) -> None:
    for name, value in broken.items():
        setattr(site, name, value)
    with pytest.raises(OpsError, match=message) as caught:
        releases(site, cache).obtain(VERSION, ARCH)
    assert hint in caught.value.hint
    assert "\n" not in str(caught.value) + caught.value.hint


@pytest.mark.parametrize(
    "url", ["http://127.0.0.1:{port}/x.tar.gz", "https://no-such-host.invalid/x.tar.gz"]
)
def test_unreachable_server_is_reported_with_a_hint(
    cache: Path, url: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    # Accept only numeric addresses, so that no DNS query leaves this machine.
    numeric = partial(socket.getaddrinfo, flags=socket.AI_NUMERICHOST)
    monkeypatch.setattr(socket, "getaddrinfo", numeric)
    with socket.socket() as nobody:  # bound, but not listening
        nobody.bind(("127.0.0.1", 0))
        settings = ReleaseSection(
            url=url.replace("{port}", str(nobody.getsockname()[1]))
        )
        with pytest.raises(
            OpsError, match=r"SHA256SUMS: could not be reached: ."
        ) as caught:
            ReleaseArchives(settings, Path, cache).obtain(VERSION, ARCH)
    assert "release.archive" in caught.value.hint


@pytest.mark.parametrize(
    ("years_old", "trusted", "hint"),
    [(0, False, "install the package ca-certificates"), (9, True, "check the clock")],
)
def test_rejected_server_certificate_is_reported_with_a_hint(
    site: Site,
    cache: Path,
    monkeypatch: pytest.MonkeyPatch,
    years_old: int,
    trusted: bool,
    hint: str,
) -> None:
    now = datetime.now(UTC)
    pki, member = (
        Keystore(cache.parent / "pki", PkiSection()),
        Member(name="a", address="192.0.2.1"),
    )
    make_ca(pki, now - timedelta(days=365 * years_old))
    make_leaves(pki, [member], now - timedelta(days=365 * years_old))
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(
        pki.directory / "members/a/server.pem",
        pki.directory / "members/a/server-key.pem",
    )
    site.socket, site.scheme = (
        context.wrap_socket(site.socket, server_side=True),
        "https",
    )
    monkeypatch.setenv(
        "SSL_CERT_FILE", str(pki.directory / "ca.pem") if trusted else os.devnull
    )
    # urllib shares one TLS context among all connections of a process.
    monkeypatch.setattr(urllib.request, "_opener", None)
    with pytest.raises(
        OpsError, match=r"could not be reached: .*certificate verify failed"
    ) as caught:
        releases(site, cache).obtain(VERSION, ARCH)
    assert hint in caught.value.hint
    assert "release.archive" in caught.value.hint


def test_unwritable_cache_is_reported(site: Site, tmp_path: Path) -> None:
    (tmp_path / "file").touch()
    with pytest.raises(OpsError, match="/file: cannot be written: File exists"):
        releases(site, tmp_path / "file" / "cache").obtain(VERSION, ARCH)


# Pinned checksums


@pytest.mark.parametrize("by_arch", [False, True])
def test_pinned_sha256_needs_no_sha256sums(
    site: Site, cache: Path, by_arch: bool
) -> None:
    del site.files["/SHA256SUMS"]
    digest = hashlib.sha256(GOOD).hexdigest()
    given = {"amd64": digest, "arm64": "0" * 64} if by_arch else digest
    assert releases(site, cache, sha256=given).obtain(VERSION, ARCH).sha256 == digest
    assert site.asked("SHA256SUMS") == 0


def test_pinned_sha256_is_compared_with_the_cache(site: Site, cache: Path) -> None:
    releases(site, cache).obtain(VERSION, ARCH)
    with pytest.raises(OpsError, match=f"but it should be {'1' * 64}"):
        releases(site, cache, sha256="1" * 64).obtain(VERSION, ARCH)


def test_pinned_sha256_of_another_architecture_is_ignored(
    site: Site, cache: Path
) -> None:
    releases(site, cache, sha256={"arm64": "1" * 64}).obtain(VERSION, ARCH)
    assert site.asked("SHA256SUMS") == 1


# Archive contents


def test_official_archive_is_listed_only_for_a_different_architecture(
    site: Site, tmp_path: Path, cache: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    file = tmp_path / NAME
    file.write_bytes(b"cannot be listed")
    known = {NAME: hashlib.sha256(file.read_bytes()).hexdigest()}
    monkeypatch.setattr(release_archives, "official_checksums", lambda: known)
    archives = releases(site, cache, archive=str(file))
    assert archives.obtain(VERSION, ARCH).path == file
    with pytest.raises(OpsError, match="is not a valid tar"):
        archives.obtain(VERSION, "arm64")


def test_archive_for_a_different_architecture_is_rejected(
    site: Site, tmp_path: Path, cache: Path
) -> None:
    file = tmp_path / NAME
    file.write_bytes(tar_gz(official(arch="amd64")))
    with pytest.raises(OpsError) as caught:
        releases(site, cache, archive=str(file)).check_available(VERSION, "arm64")
    assert caught.value.hint.startswith("it is for amd64, but a host needs arm64: ")
    assert "use {arch} " in caught.value.hint


@pytest.mark.parametrize(
    "content",
    [official("3.5.9"), {}],
    ids=["another version", "empty"],
)
def test_archive_for_a_different_version_is_rejected(
    site: Site, tmp_path: Path, cache: Path, content: dict[str, bytes]
) -> None:
    file = tmp_path / NAME
    file.write_bytes(tar_gz(content))
    with pytest.raises(OpsError) as caught:
        releases(site, cache, archive=str(file)).obtain(VERSION, "amd64")
    assert (
        caught.value.hint
        == "replace it with the official archive for this version and architecture"
    )


@pytest.mark.parametrize(
    ("data", "message"),
    [
        (GOOD[: len(GOOD) // 2], "not a valid tar.gz"),
        (b"", "not a valid tar.gz"),
        (b"hello", "not a valid tar.gz"),
        (gzip.compress(b"hello"), "not a valid tar.gz"),
        (gzip.compress(gzip.decompress(GOOD)[:150_000]), "not a valid tar.gz"),
        (tar_gz({}), f"does not contain {TOP}/etcd$"),
        (tar_gz(official(without="etcdctl")), f"does not contain {TOP}/etcdctl$"),
        (tar_gz(official("3.5.9")), f"does not contain {TOP}/etcd$"),
    ],
)
def test_damaged_local_archive_is_rejected(
    local: Path, cache: Path, data: bytes, message: str
) -> None:
    local.write_bytes(data)
    with pytest.raises(OpsError, match=message) as caught:
        local_releases(local, cache).obtain(VERSION, ARCH)
    assert "\n" not in str(caught.value)
    assert caught.value.hint


def test_3_4_has_no_etcdutl(tmp_path: Path, cache: Path) -> None:
    file = tmp_path / "etcd.tar.gz"
    file.write_bytes(tar_gz(official("3.4.45", without="etcdutl")))
    archive = ReleaseArchives(ReleaseSection(archive=str(file)), Path, cache).obtain(
        "3.4.45", ARCH
    )
    assert archive.members == (
        "etcd-v3.4.45-linux-amd64/etcd",
        "etcd-v3.4.45-linux-amd64/etcdctl",
    )


# Local archives


@pytest.fixture
def local(tmp_path: Path) -> Path:
    file = tmp_path / NAME
    file.write_bytes(GOOD)
    return file


def local_releases(local: Path, cache: Path, sha256: str = "") -> ReleaseArchives:
    settings = ReleaseSection(
        archive="etcd-v{version}-linux-{arch}.tar.gz", sha256=sha256
    )
    return ReleaseArchives(settings, lambda name: local.parent / name, cache)


def test_local_archive_is_not_copied(local: Path, cache: Path) -> None:
    archive = local_releases(local, cache).obtain(VERSION, ARCH)
    assert (archive.path, archive.sha256) == (local, hashlib.sha256(GOOD).hexdigest())
    assert sorted(path.name for path in local.parent.iterdir()) == [NAME]


@pytest.mark.parametrize(
    ("beside", "sha256", "message"),
    [
        (sums(GOOD), "", ""),
        (sums(GOOD), "1" * 64, f"but it should be {'1' * 64}"),
        (sums(b"other"), "", "its SHA-256 is"),
        (sums(b"other"), hashlib.sha256(GOOD).hexdigest(), ""),
        (sums(GOOD, "other.tar.gz"), "", f"SHA256SUMS: has no checksum for {NAME}"),
        (sums(GOOD, f"old-{NAME}"), "", f"SHA256SUMS: has no checksum for {NAME}"),
        (b"\xef\xbb\xbf" + sums(GOOD), "", ""),
        (sums(GOOD).decode().encode("utf-16"), "", ""),
        (sums(GOOD, f"/home/ops/{NAME}"), "", ""),
        (sums(b"other", f"old/{NAME}") + sums(GOOD), "", ""),
        (sums(GOOD).replace(b"  ", b" "), "", ""),
        (f"SHA256 ({NAME}) = {hashlib.sha256(GOOD).hexdigest()}\n".encode(), "", ""),
    ],
)
def test_local_archive_is_verified_against_its_checksum(
    local: Path, cache: Path, beside: bytes, sha256: str, message: str
) -> None:
    local.with_name("SHA256SUMS").write_bytes(beside)
    if message:
        with pytest.raises(OpsError, match=message):
            local_releases(local, cache, sha256).obtain(VERSION, ARCH)
    else:
        assert local_releases(local, cache, sha256).obtain(VERSION, ARCH).path == local


def test_missing_local_archive_is_a_usage_error(local: Path, cache: Path) -> None:
    with pytest.raises(
        UsageError, match=r"etcd-v3\.6\.9-linux-arm64\.tar\.gz: No such file"
    ) as caught:
        local_releases(local, cache).obtain("3.6.9", "arm64")
    assert "release.archive" in caught.value.hint
