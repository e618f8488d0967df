"""Which checksum a release archive must match. The server is a dictionary."""

import hashlib
import io
import tarfile
from pathlib import Path

import pytest

from etcdops.config.settings import ReleaseSection
from etcdops.errors import OpsError, UsageError
from etcdops.formats.etcd.releases import Archive
from etcdops.remote.hosts import release_archives
from etcdops.remote.hosts.release_archives import NotFound, ReleaseArchives

VERSION, ARCH = "3.6.98", "amd64"
ROOT = f"etcd-v{VERSION}-linux-{ARCH}"
NAME = f"{ROOT}.tar.gz"
TEMPLATE = "etcd-v{version}-linux-{arch}.tar.gz"
SITE = "https://127.0.0.2"


def archive() -> bytes:
    content = io.BytesIO()
    with tarfile.open(fileobj=content, mode="w:gz") as tar:
        for binary in ("etcd", "etcdctl", "etcdutl"):
            tar.addfile(tarfile.TarInfo(f"{ROOT}/{binary}"))
    return content.getvalue()


CONTENT = archive()
RIGHT, WRONG = hashlib.sha256(CONTENT).hexdigest(), "1" * 64


class Releases:
    """A server with one archive, a cache, and the checksums that etcdops ships."""

    def __init__(self, directory: Path, monkeypatch: pytest.MonkeyPatch) -> None:
        self.directory = directory
        self.served = {NAME: CONTENT}
        self.publish(RIGHT)
        self.bundle("")
        monkeypatch.setattr(release_archives, "OFFICIAL_SUMS", directory / "bundled")
        monkeypatch.setattr(release_archives, "open_url", self._open)

    def publish(self, checksum: str) -> None:
        self.served["SHA256SUMS"] = f"{checksum}  {NAME}\n".encode()

    def bundle(self, checksum: str) -> None:
        line = f"{checksum}  {NAME}\n" if checksum else ""
        (self.directory / "bundled").write_text(f"# official checksums\n{line}")

    def obtain(self, site: str = SITE, **settings: object) -> Archive:
        self._site = site
        section = ReleaseSection(url=f"{site}/{TEMPLATE}", **settings)
        cache = self.directory / "cache"
        archives = ReleaseArchives(section, self.directory.joinpath, cache)
        return archives.obtain(VERSION, ARCH)

    def _open(self, url: str) -> io.BytesIO:
        site, _, name = url.rpartition("/")
        assert site == self._site
        if name not in self.served:
            raise NotFound(url)
        response = io.BytesIO(self.served[name])
        response.headers = {}
        return response


@pytest.fixture
def releases(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Releases:
    return Releases(tmp_path, monkeypatch)


def expected(path: Path) -> Archive:
    return Archive(VERSION, ARCH, path, RIGHT, len(CONTENT))


@pytest.mark.parametrize(
    ("pinned", "bundled", "published", "is_trusted"),
    [
        ("", "", RIGHT, True),
        ("", "", WRONG, False),
        ("", RIGHT, WRONG, True),
        ("", WRONG, RIGHT, False),
        (RIGHT, WRONG, WRONG, True),
        (WRONG, RIGHT, RIGHT, False),
        ({ARCH: WRONG}, RIGHT, RIGHT, False),
        ({"arm64": WRONG}, "", RIGHT, True),
    ],
    ids=lambda value: {RIGHT: "right", WRONG: "wrong"}.get(str(value)),
)
def test_download_must_match_the_pinned_or_else_bundled_or_else_published_checksum(
    releases: Releases, tmp_path: Path, pinned, bundled, published, is_trusted
) -> None:
    releases.bundle(bundled)
    releases.publish(published)
    if is_trusted:
        cached = tmp_path / "cache" / RIGHT / NAME
        assert releases.obtain(sha256=pinned) == expected(cached)
        assert cached.read_bytes() == CONTENT
    else:
        with pytest.raises(OpsError, match=f"{SITE}/{NAME}.*{RIGHT}.*{WRONG}"):
            releases.obtain(sha256=pinned)
        assert not [*tmp_path.rglob(NAME)]


@pytest.mark.parametrize("host", ["localhost", "127.0.0.1", "[::1]"])
def test_checksum_may_come_from_localhost_over_http(releases: Releases, host) -> None:
    assert releases.obtain(f"http://{host}").sha256 == RIGHT


def test_checksum_from_elsewhere_over_http_is_not_trusted(releases: Releases) -> None:
    with pytest.raises(UsageError, match=NAME):
        releases.obtain("http://127.0.0.2")
    assert releases.obtain("http://127.0.0.2", sha256=RIGHT).sha256 == RIGHT


@pytest.mark.parametrize(
    ("served", "missing"),
    [({NAME: CONTENT}, "SHA256SUMS"), ({"SHA256SUMS": b""}, "SHA256SUMS"), ({}, NAME)],
)
def test_download_without_any_checksum_fails(
    releases: Releases, served, missing
) -> None:
    releases.served = served
    with pytest.raises(OpsError, match=missing):
        releases.obtain()


def test_cached_archive_is_verified_on_every_use(releases: Releases) -> None:
    cached = releases.obtain().path
    cached.write_bytes(b"damaged")
    assert releases.obtain().path.read_bytes() == CONTENT
    with pytest.raises(OpsError, match=WRONG):
        releases.obtain(sha256=WRONG)


def test_cached_checksum_applies_only_to_its_url(releases: Releases, tmp_path) -> None:
    first = releases.obtain()
    (checksum,) = tmp_path.glob("cache/sums/*")
    for file in (first.path, checksum):
        assert file.stat().st_mode & 0o777 == 0o600
    releases.served = {}
    assert releases.obtain() == first
    assert releases.obtain(f"{SITE}/mirror", sha256=RIGHT) == first
    with pytest.raises(NotFound):
        releases.obtain(f"{SITE}/mirror")


# The pinned checksum, the SHA256SUMS file next to the archive, and whether it is used.
LOCAL = {
    "no checksum": ("", None, True),
    "wrong pin": (WRONG, f"{RIGHT}  {NAME}", False),
    "wrong pin for this architecture": ({ARCH: WRONG}, None, False),
    "pin overrides the list": (RIGHT, f"{WRONG}  {NAME}", True),
    "wrong entry": ("", f"{WRONG}  {NAME}", False),
    "uppercase": ("", f"{RIGHT.upper()}  {NAME}", True),
    "exact name wins": ("", f"{WRONG}  old/{NAME}\n{RIGHT}  {NAME}", True),
    "BSD format": ("", f"SHA256 ({NAME}) = {RIGHT}", True),
    "other prefix": ("", f"{RIGHT}  old-{NAME}", False),
    "other suffix": ("", f"{RIGHT}  {NAME}.asc", False),
}


@pytest.mark.parametrize(("pinned", "sums", "is_trusted"), LOCAL.values(), ids=LOCAL)
def test_local_archive_must_match_the_pinned_or_else_adjacent_checksum(
    releases: Releases, tmp_path: Path, pinned, sums: str | None, is_trusted: bool
) -> None:
    (tmp_path / NAME).write_bytes(CONTENT)
    if sums:
        (tmp_path / "SHA256SUMS").write_text(sums)
    if is_trusted:
        obtained = releases.obtain(archive=TEMPLATE, sha256=pinned)
        assert obtained == expected(tmp_path / NAME)
    else:
        message = f"{NAME}: .*{RIGHT}.*{WRONG}|SHA256SUMS: "
        with pytest.raises(OpsError, match=message):
            releases.obtain(archive=TEMPLATE, sha256=pinned)


def test_missing_local_archive_is_not_replaced_by_a_download(
    releases: Releases,
) -> None:
    with pytest.raises(UsageError, match=f"{NAME}: No such file or directory$"):
        releases.obtain(archive=TEMPLATE)
