"""Changes a host: one command (apply.sh) makes all its changes, another one
starts or stops etcd.

The new files are sent as a tar stream on standard input, so that no secret is ever in
an argument.
"""

from __future__ import annotations

import io
import tarfile
from collections.abc import Callable, Iterator, Sequence
from dataclasses import replace

from etcdops import host_scripts, paths
from etcdops.atomic_file import read_chunks
from etcdops.errors import HostError, Reason
from etcdops.formats.etcd import why_down
from etcdops.formats.etcd.releases import Archive
from etcdops.remote.hosts.resources import Change, DataDirMount, File, Release, Takeover
from etcdops.remote.hosts.script_report import Report
from etcdops.remote.ssh import Host, TimeoutPolicy, retry_if_lost

TAR_BLOCK_SIZE = 512
CHUNK = 1 << 18
MAX_EXPANSION_FACTOR = 4  # times the size of its archive, at most, has a release
TAKEOVER_SECONDS = 3600  # for the end of an etcd that is taken over


def push(
    host: Host,
    changes: Sequence[Change],
    archive: Archive | None = None,
    version: str = "",
    progress: Callable[[int, int], None] | None = None,
) -> None:
    """Make ``changes`` on one host. If a new file cannot be written, none is made.

    ``archive`` is needed if there is a ``Release`` among them. ``version`` is the etcd
    that tests a new etcd.conf; '' for no test. ``progress`` is called with the bytes
    sent and their total.
    """
    limit = TimeoutPolicy()
    if any(isinstance(change.resource, Takeover) for change in changes):
        limit = TimeoutPolicy(TAKEOVER_SECONDS, is_transfer=True)
    elif archive:
        limit = TimeoutPolicy.for_transfer(MAX_EXPANSION_FACTOR * archive.size)
    retry_if_lost(
        lambda: host.run(
            host_scripts.APPLY,
            stdin=_tar_stream(changes, archive, version, progress),
            timeout=limit,
        )
    )


def _tar_stream(
    changes: Sequence[Change],
    archive: Archive | None,
    version: str,
    progress: Callable[[int, int], None] | None,
) -> Iterator[bytes]:
    buffer = io.BytesIO()
    # Not closed: the release follows, and then the end of the archive.
    tar = tarfile.open(fileobj=buffer, mode="w", format=tarfile.USTAR_FORMAT)  # noqa: SIM115
    for name, content in _files(changes, archive, version).items():
        entry = tarfile.TarInfo(name)
        entry.size = len(content)
        entry.mode = 0o600
        tar.addfile(entry, io.BytesIO(content))
    yield buffer.getvalue()
    if archive and any(isinstance(change.resource, Release) for change in changes):
        entry = tarfile.TarInfo("release")
        entry.size = archive.size
        entry.mode = 0o600
        yield entry.tobuf(tarfile.USTAR_FORMAT)
        sent = 0
        for chunk in read_chunks(archive.path, CHUNK):
            yield chunk
            sent += len(chunk)
            if progress:
                progress(sent, archive.size)
        yield bytes(-archive.size % TAR_BLOCK_SIZE)
    yield bytes(2 * TAR_BLOCK_SIZE)


def _files(
    changes: Sequence[Change], archive: Archive | None, version: str
) -> dict[str, bytes]:
    """The commands for apply.sh in a file "manifest", and the files that they
    name."""
    manifest = ""
    contents: dict[str, bytes] = {}
    for resource in (change.resource for change in changes):
        command = [*resource.command]
        if isinstance(resource, Release):
            assert archive
            command += [archive.sha256, " ".join(archive.members)]
        if isinstance(resource, File | DataDirMount):
            assert resource.content is not None  # only in a dry run
            name = f"f{len(contents)}"
            command.append(name)
            contents[name] = resource.content
        manifest += "\t".join(command) + "\n"
        if resource.path == paths.CONF and version:
            manifest += f"settings\t{paths.CONF}\t{version}\n"
    return {"manifest": manifest.encode(), **contents}


def control_etcd(host: Host, action: str, *, seconds: int) -> bool:
    """Start, restart or stop etcd, and wait for it. A start may take ``seconds`` after
    the old process ended.

    With ``begin``, etcd is started, but only has to answer its peers: it becomes ready
    when there is a quorum.

    Returns whether etcd has said that it is ready. With a unit of another type than
    notify, it never does. If it fails, the ``HostError`` says why, and what helps.
    """
    result = retry_if_lost(
        lambda: host.run(
            host_scripts.SERVICE,
            action,
            str(seconds),
            timeout=seconds + 240,
            check=False,
        )
    )
    if result.rc != 0:
        verb = {"restart": "come back", "begin": "start"}.get(action, action)
        reason = _diagnose_failure(host, result.stdout.strip() or result.stderr.strip())
        raise HostError(
            f"etcd did not {verb}: {reason.message}", host=host.name, hint=reason.hint
        )
    return result.stdout.strip() == "notify"


def _diagnose_failure(host: Host, script_output: str) -> Reason:
    """Why etcd has not started or stopped; ``script_output``: what the script itself says."""
    report = host.run(
        host_scripts.SERVICE_STATUS.with_variables(QUERIES="", WAIT=1)
    ).stdout
    service = why_down.parse(Report(report).rows) or why_down.ServiceFacts()
    if script_output:
        last = f"; its last message: {service.failure}" if service.failure else ""
        hint = "on the host: `journalctl -u etcd -e`"
        if script_output.startswith("not ready after"):
            hint += "; if it still loads a large database, raise cluster.start_timeout"
        return Reason(f"{script_output}{last}", hint)
    # systemd may have begun another try since, which says nothing yet
    return why_down.find_cause(
        replace(service, runs=False), host.name, failure_prefix=""
    )
