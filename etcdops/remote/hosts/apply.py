"""Apply changes to a host, and start or stop its etcd.

A single run of apply.sh makes all the changes for a host. New files are sent as a tar
stream on standard input, so that secrets never appear in command-line arguments.
"""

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
from etcdops.remote.ssh import CommandResult, Host, TimeoutPolicy, retry_if_lost

TAR_BLOCK_SIZE = 512
CHUNK = 1 << 18
MAX_EXPANSION_FACTOR = 4  # upper bound on unpacked size / archive size
TAKEOVER_SECONDS = 3600  # allows time for an adopted etcd to stop
NOT_READY = 75  # the exit code of service.sh when the start times out


def push(
    host: Host,
    changes: Sequence[Change],
    archive: Archive | None = None,
    version: str = "",
    progress: Callable[[int, int], None] | None = None,
) -> None:
    """Apply ``changes`` to a host, or none of them if a file cannot be written.

    Args:
        archive: The release archive. Required if the changes include a ``Release``.
        version: The etcd release that validates a new etcd.conf, or '' to skip the
            validation.
        progress: Called with the bytes sent and the total size of the archive.
    """
    limit = TimeoutPolicy()
    if takes_over(changes):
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


def takes_over(changes: Sequence[Change]) -> bool:
    """Return whether applying ``changes`` stops an adopted member."""
    return any(isinstance(change.resource, Takeover) for change in changes)


def _tar_stream(
    changes: Sequence[Change],
    archive: Archive | None,
    version: str,
    progress: Callable[[int, int], None] | None,
) -> Iterator[bytes]:
    buffer = io.BytesIO()
    # Closing the tar file would write the end-of-archive marker before the release.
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
    """Return the files to send, including a "manifest" of commands for apply.sh."""
    manifest = ""
    contents: dict[str, bytes] = {}
    for resource in (change.resource for change in changes):
        command = [*resource.command]
        if isinstance(resource, Release):
            assert archive
            command += [archive.sha256, " ".join(archive.members)]
        if isinstance(resource, File | DataDirMount):
            assert resource.content is not None  # None only in a dry run
            name = f"f{len(contents)}"
            command.append(name)
            contents[name] = resource.content
        manifest += "\t".join(command) + "\n"
        if resource.path == paths.CONF and version:
            manifest += f"settings\t{paths.CONF}\t{version}\n"
    return {"manifest": manifest.encode(), **contents}


def control_etcd(host: Host, action: str, *, seconds: int) -> bool:
    """Start, restart or stop etcd, and wait for the result.

    Return whether etcd notified systemd that it is ready, which only happens with a
    unit of ``Type=notify``. On failure, raise ``HostError`` with the cause and a hint.

    Args:
        action: "start", "restart", "stop" or "begin". "begin" starts etcd but only
            waits until it responds to its peers, which does not require a quorum.
        seconds: The start timeout, counted from when the old process has exited.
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
        report = host.run(
            host_scripts.SERVICE_STATUS.with_variables(QUERIES="", WAIT=1)
        ).stdout
        service = why_down.parse(Report(report).rows) or why_down.ServiceFacts()
        reason = _diagnose_failure(result, service)
        message = f"etcd did not {verb}: {reason.message}"
        for path in service.drop_ins:
            if path not in message:
                message += f"; {path} overrides its unit"
        raise HostError(message, host=host.name, hint=reason.hint)
    return result.stdout.strip() == "notify"


def _diagnose_failure(result: CommandResult, service: why_down.ServiceFacts) -> Reason:
    """Return why etcd did not start or stop, given the result of service.sh."""
    if script_output := result.stdout.strip() or result.stderr.strip():
        last = f"; last log message: {service.failure}" if service.failure else ""
        hint = "on the host: `journalctl -u etcd -e`"
        if result.rc == NOT_READY:
            hint += (
                "; if it is still loading a large database, increase"
                " cluster.start_timeout"
            )
        return Reason(f"{script_output}{last}", hint)
    # Ignore a running process: it may be a retry by systemd that has yet to fail.
    cause = why_down.find_cause(replace(service, runs=False), failure_prefix="")
    return Reason(cause.message, cause.hint)
