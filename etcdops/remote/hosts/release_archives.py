"""Find or download an etcd release archive, verify its SHA-256, and cache it.

The checksums of most releases ship in the SHA256SUMS file next to this module, so an
attacker who controls the download server cannot replace both an archive and its
checksum. For other releases, the SHA256SUMS published next to the archive is used,
unless it would come from a remote server over plain http.

The cache stores each archive as ``SHA256/NAME``. Its ``sums`` directory records the
checksum for each URL, so that later runs work offline.
"""

import gzip
import hashlib
import http.client
import re
import ssl
import tarfile
import urllib.error
import urllib.parse
import urllib.request
import zlib
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Any

from etcdops import file_encoding, local_files
from etcdops.atomic_file import (
    NewFile,
    create_private_dir,
    file_errors,
    file_lock,
    write,
)
from etcdops.config.settings import ReleaseSection
from etcdops.errors import OpsError, UsageError
from etcdops.formats.etcd.releases import Archive, archive_root_dir
from etcdops.output import Progress
from etcdops.tolerated import tolerate

# In seconds. Another run may be downloading the same archive over a slow link.
LOCK_TIMEOUT = 1800.0
OFFICIAL_SUMS = Path(__file__).with_name("SHA256SUMS")
_REPLACE_HINT = "replace it with the official archive for this version and architecture"
_SET_CHECKSUM_HINT = "set release.sha256 in config.yaml to the archive's SHA-256"

TIMEOUT = 30.0  # seconds without receiving any data
TRIES = 3
CHUNK = 256 * 1024

_OTHER_SOURCE_HINT = "set release.url to a mirror or release.archive to a local copy"
_TLS_TRUST_HINT = (
    "check the clock of the control machine; if it has no list of trusted CAs, install"
    " the package ca-certificates; on a Mac with Python from python.org, run 'Install"
    " Certificates.command'; if a proxy or mirror has its own CA, set SSL_CERT_FILE"
)


class ReleaseArchives:
    """The archives configured in the ``release`` section of config.yaml.

    ``resolve`` makes a path from that file absolute. ``progress`` is called during a
    download.
    """

    def __init__(
        self,
        settings: ReleaseSection,
        resolve: Callable[[str], Path],
        cache: Path,
        progress: Progress = lambda name, done, total: None,
    ) -> None:
        self._settings = settings
        self._resolve = resolve
        self._cache = cache
        self._progress = progress

    def obtain(self, version: str, arch: str) -> Archive:
        """Return the verified archive for a release.

        Use ``release.archive`` if it is set. Otherwise download ``release.url``, unless
        it is already cached.
        """
        with file_errors(self._cache):
            if self._settings.archive:
                return self._local(version, arch)
            return self._download(version, arch)

    def check_available(self, version: str, arch: str) -> None:
        """Check that an archive is available, without downloading it.

        Raise the same errors as ``obtain`` where possible, for example if the release
        does not exist.
        """
        url, sha256 = self._source(version, arch)
        if self._settings.archive or self._in_cache(url, sha256):
            self.obtain(version, arch)
        elif sha256:
            open_url(url).close()
        else:
            _published_checksum(url)

    def _source(self, version: str, arch: str) -> tuple[str, str]:
        """Return an archive's URL and its configured or bundled SHA-256.

        The checksum is '' if only the server knows it.
        """
        official = official_checksums().get(
            f"{archive_root_dir(version, arch)}.tar.gz", ""
        )
        sha256 = self._settings.sha256_for(arch) or official
        return _expand_placeholders(self._settings.url, version, arch), sha256

    def _cached_checksum_path(self, url: str) -> Path:
        return self._cache / "sums" / hashlib.sha256(url.encode()).hexdigest()

    def _in_cache(self, url: str, sha256: str) -> Path | None:
        """Return the cached archive, or None if it is missing or cannot be verified."""
        checksum_file = self._cached_checksum_path(url)
        if not sha256 and local_files.exists(checksum_file):
            sha256 = checksum_file.read_text().strip()
        path = self._cache / sha256 / _file_name(url)
        return path if local_files.is_file(path) and sha256_of(path) == sha256 else None

    def _local(self, version: str, arch: str) -> Archive:
        path = self._resolve(
            _expand_placeholders(self._settings.archive, version, arch)
        )
        try:
            digest = sha256_of(path)
            expected = (
                self._settings.sha256_for(arch) or _adjacent_checksum(path) or digest
            )
        except OSError as error:
            raise UsageError(
                f"{path}: {error.strerror or error}",
                hint="check release.archive in config.yaml",
            ) from None
        if digest != expected:
            raise checksum_mismatch(str(path), digest, expected)
        archive = Archive(version, arch, path, digest, path.stat().st_size)
        # Listing an archive decompresses all of it, and an official one is complete.
        official_name = f"{archive_root_dir(version, arch)}.tar.gz"
        if digest != official_checksums().get(official_name):
            _check_contents(archive)
        return archive

    def _download(self, version: str, arch: str) -> Archive:
        url, known = self._source(version, arch)
        path = self._in_cache(url, known)
        if path is None:
            sha256 = known or _published_checksum(url)
            path = self._cache / sha256 / _file_name(url)
            create_private_dir(path.parent)
            with file_lock(
                path.with_name("lock"),
                LOCK_TIMEOUT,
                f"another run has been downloading {path.name} for"
                f" {LOCK_TIMEOUT:.0f} s",
            ):
                if not self._in_cache(url, known):
                    self._fetch(url, path, sha256)
        return Archive(version, arch, path, path.parent.name, path.stat().st_size)

    def _fetch(self, url: str, path: Path, sha256: str) -> None:
        data = download(url, partial(self._progress, path.name))
        digest = hashlib.sha256(data).hexdigest()
        if digest != sha256:
            raise checksum_mismatch(url, digest, sha256)
        checksum_file = NewFile(
            self._cached_checksum_path(url), f"{sha256}\n".encode(), 0o600
        )
        write([NewFile(path, data, 0o600), checksum_file])


def _check_contents(archive: Archive) -> None:
    """Raise ``OpsError`` if a local archive is damaged or is missing a binary.

    Whether the binaries actually run is tested later, on the hosts.
    """
    try:
        with tarfile.open(archive.path, "r:gz") as tar:
            names = tar.getnames()
    except (tarfile.TarError, gzip.BadGzipFile, zlib.error, EOFError) as error:
        raise OpsError(
            f"{archive.path}: is not a valid tar.gz archive: {error}",
            hint=_REPLACE_HINT,
        ) from None
    missing = [name for name in archive.members if name not in names]
    if not missing:
        return
    hint = _REPLACE_HINT
    directories = {name.partition("/")[0] for name in names}
    other = "arm64" if archive.arch == "amd64" else "amd64"
    if archive_root_dir(archive.version, other) in directories:
        hint = (
            f"it is for {other}, but a host needs {archive.arch}: put that archive"
            " next to it, and use {arch} for the architecture in release.archive"
        )
    raise OpsError(f"{archive.path}: does not contain {missing[0]}", hint=hint)


def official_checksums() -> dict[str, str]:
    lines = OFFICIAL_SUMS.read_text(encoding="ascii").splitlines()
    return {
        name: digest
        for digest, name in (line.split() for line in lines if not line.startswith("#"))
    }


def _published_checksum(url: str) -> str:
    address = urllib.parse.urlsplit(url)
    if address.scheme == "http" and address.hostname not in {
        "localhost",
        "127.0.0.1",
        "::1",
    }:
        message = (
            f"{url}: over plain http, an attacker could replace both the archive and"
            " its SHA-256"
        )
        raise UsageError(message, hint=f"use https; or {_SET_CHECKSUM_HINT}")
    sums = urllib.parse.urljoin(url, "SHA256SUMS")
    try:
        text = fetch_text(sums)
    except NotFound:
        open_url(url).close()  # raises a better error if the release does not exist
        raise NotFound(f"{sums}: no such file", hint=_SET_CHECKSUM_HINT) from None
    return _find_checksum(_file_name(url), text, sums)


def _adjacent_checksum(path: Path) -> str:
    """Return the checksum from a SHA256SUMS file next to ``path``, or '' if none."""
    sums = path.with_name("SHA256SUMS")
    return (
        _find_checksum(path.name, file_encoding.decode(sums.read_bytes()), str(sums))
        if local_files.exists(sums)
        else ""
    )


def _find_checksum(name: str, text: str, sums: str) -> str:
    """Return the checksum of the file ``name`` from the checksum list ``text``.

    Prefer a line in exact sha256sum format, and fall back to any line that has both the
    name and a checksum.
    """
    exact = rf"^([0-9a-f]{{64}}) [ *](?:\./)?{re.escape(name)}\s*$"
    # This also matches a name with a leading path, and the BSD format.
    other = rf"^(?=.*(?<![\w.-]){re.escape(name)}(?![\w.-])).*\b([0-9a-f]{{64}})\b"
    for pattern in (exact, other):
        if match := re.search(pattern, text, re.MULTILINE | re.IGNORECASE):
            return match[1].lower()
    raise OpsError(f"{sums}: has no checksum for {name}", hint=_SET_CHECKSUM_HINT)


def _file_name(url: str) -> str:
    return urllib.parse.urlsplit(url).path.rpartition("/")[2] or "archive.tar.gz"


def _expand_placeholders(text: str, version: str, arch: str) -> str:
    return text.replace("{version}", version).replace("{arch}", arch)


class NotFound(OpsError):
    """The requested URL does not exist (HTTP 404, or a missing local file)."""


class DownloadInterrupted(OpsError):
    """The connection was lost before the download was complete."""


def download(
    url: str, progress: Callable[[int, int], None] = lambda done, total: None
) -> bytes:
    """Return the content of ``url``, restarting the download if it is interrupted."""
    for _ in range(TRIES - 1):
        # Only the last attempt reports an interruption.
        with tolerate(DownloadInterrupted):
            return _read(url, progress)
    return _read(url, progress)


def _read(url: str, progress: Callable[[int, int], None]) -> bytes:
    data = bytearray()
    with open_url(url) as response:
        total = int(response.headers.get("Content-Length") or 0)
        try:
            while chunk := response.read(CHUNK):
                data += chunk
                progress(len(data), total)
            if total and len(data) != total:
                raise EOFError(f"received only {len(data)} of {total} bytes")
        except (EOFError, OSError, http.client.HTTPException) as error:
            raise DownloadInterrupted(
                f"{url}: the download was interrupted: {_reason(error)}",
                hint="run the same command again",
            ) from None
    return bytes(data)


def fetch_text(url: str) -> str:
    return download(url).decode("utf-8", "replace")


def open_url(url: str, seconds: float = 0) -> Any:
    """Open ``url``, and raise ``OpsError`` with a hint on failure.

    ``seconds`` is the socket timeout, or 0 for the default. Proxy settings are taken
    from the environment.
    """
    try:
        return urllib.request.urlopen(url, timeout=seconds or TIMEOUT)  # noqa: S310 - config/types.py allows http, https and file
    except urllib.error.HTTPError as error:
        error.close()
        message = f"{url}: {error.code} {error.reason}"
        if error.code == 404:
            raise NotFound(
                message,
                hint=(
                    "check cluster.version and release.url: the release may not exist,"
                    " or not for this architecture"
                ),
            ) from None
        raise OpsError(
            message, hint=f"try again later, or {_OTHER_SOURCE_HINT}"
        ) from None
    except (OSError, http.client.HTTPException) as error:
        reason = getattr(error, "reason", None)
        if isinstance(reason, FileNotFoundError):
            raise NotFound(f"{url}: no such file", hint="check release.url") from None
        hint = f"{_OTHER_SOURCE_HINT}; behind a proxy, set https_proxy"
        if isinstance(reason, ssl.SSLCertVerificationError):
            hint = f"{_TLS_TRUST_HINT}; or {_OTHER_SOURCE_HINT}"
        raise OpsError(
            f"{url}: could not be reached: {_reason(error)}", hint=hint
        ) from None


def _reason(error: Exception) -> str:
    reason = getattr(error, "reason", None) or error
    return str(getattr(reason, "strerror", None) or reason) or type(reason).__name__


def checksum_mismatch(where: str, digest: str, expected: str) -> OpsError:
    return OpsError(
        f"{where}: its SHA-256 is {digest}, but it should be {expected}",
        hint=(
            "do not use this file, which may be an error page from a proxy: download"
            " it again from a source that you trust; if it is your own build of etcd,"
            " set release.sha256 in config.yaml to its SHA-256"
        ),
    )


def sha256_of(path: Path) -> str:
    with path.open("rb") as file:
        return hashlib.file_digest(file, "sha256").hexdigest()
