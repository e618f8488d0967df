"""Find files on a host that were created or changed outside etcdops.

For each such unmanaged file, report what would be lost if etcdops replaced it, and how
to keep it. ``config_drift`` does the same for individual settings.

apply.sh records the digest of every file that it writes. Earlier etcdops releases did
not, so CAs and certificates are also recognized by their content.
"""

import json
import shlex
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, replace
from datetime import datetime

from cryptography import x509

from etcdops import paths
from etcdops.errors import Reason
from etcdops.pki.extra_cas import certificates_in
from etcdops.pki.keystore import MemberPki
from etcdops.pki.read_certificate import inspect, signed_by, to_pem
from etcdops.pki.renewal import renew_from
from etcdops.remote.hosts import config_drift, desired
from etcdops.remote.hosts.desired import DesiredHost
from etcdops.remote.hosts.facts import CA_VARIABLES, fingerprints
from etcdops.remote.hosts.preflight import trusted_cas
from etcdops.remote.hosts.resources import Change, Directory, File, Symlink, diff

CERTIFICATES = (paths.SERVER, paths.PEER, paths.CLIENT)
# The files in a group only work together, so if one is skipped, all of them are.
FILE_GROUPS = (
    {paths.CLIENT_CA, paths.PEER_CA, paths.TRUST},
    {paths.SERVER, paths.SERVER_KEY},
    {paths.PEER, paths.PEER_KEY},
    {paths.CLIENT, paths.CLIENT_KEY},
)
DOCS_LINK = "docs/hosts.md#keep-manual-changes"


@dataclass(frozen=True)
class UnmanagedFile:
    """A file that was created or changed outside etcdops.

    ``locks_out`` is true if replacing it would lock out clients that can connect now.
    """

    path: str
    reason: Reason
    locks_out: bool = False


def find(target: DesiredHost, now: datetime) -> list[UnmanagedFile]:
    """Return all manual changes on this host, in the files of any task."""
    changes = diff(desired.resources(target), target.facts)
    unmanaged = find_in_changes(target, changes, now)
    for task, files in paths.TIMER_FILES.items():
        for path in files:
            if target.facts.is_manually_edited(path):
                unmanaged.append(_manual_edit(target, path, task))
    return [*{file.reason.message: file for file in unmanaged}.values()]


def find_in_changes(
    target: DesiredHost, changes: Sequence[Change], now: datetime
) -> list[UnmanagedFile]:
    """Return the unmanaged files that ``changes`` would replace.

    Also report CAs that the running etcd still trusts but that are no longer on disk.
    """
    facts = target.facts
    if facts.runtime.is_adopted or not facts.identity:
        return []
    unmanaged: list[UnmanagedFile] = []
    if target.pki:
        if any(trusted_cas.pki_mismatch(facts, target.pki)):
            # The local pki.dir is at fault here, not the host.
            return []
        unmanaged += _cas_at_risk(target, target.pki)
    explained = {file.path for file in unmanaged}
    for change in changes:
        if change.resource.path in facts.paths.keys() - explained:
            unmanaged += _find_in_change(target, change, now)
    return unmanaged


def without_unmanaged(
    changes: Sequence[Change], unmanaged: Iterable[UnmanagedFile]
) -> list[Change]:
    """Return the changes that leave unmanaged files alone and need no confirmation."""
    skipped = {file.path for file in unmanaged}
    for group in FILE_GROUPS:
        if group & skipped:
            skipped |= group
    return [change for change in changes if change.resource.path not in skipped]


def _find_in_change(
    target: DesiredHost, change: Change, now: datetime
) -> Iterator[UnmanagedFile]:
    facts = target.facts
    resource = change.resource
    path = resource.path
    fact = facts.paths[path]
    if isinstance(resource, Symlink) and path != paths.CURRENT:
        yield _manual_edit(target, path)
    if not isinstance(resource, File | Directory):
        return
    if fact.kind == "link":
        yield _manual_edit(target, path)
    elif path in CERTIFICATES and target.pki:
        yield from _check_certificate(target, target.pki, path, now)
    elif facts.is_manually_edited(path) and not _is_only_damaged(target, path):
        edits = config_drift.in_file(target.config, facts, path)
        yield from [UnmanagedFile(path, edit) for edit in edits] or [
            _manual_edit(target, path)
        ]
    has_different_permissions = (fact.mode, fact.owner) != (
        resource.mode,
        resource.owner,
    )
    if (
        has_different_permissions
        and fact.kind != "link"
        and path.startswith(paths.CONF_DIR)
    ):
        reason = Reason(
            f"{path} was changed by hand to owner {fact.owner} and mode {fact.mode:o},"
            " which another program may rely on",
            (
                "to give a program its own files: `inv client.add NAME`; to set it"
                " back: `inv deploy`"
            ),
            facts.name,
        )
        # The applications of an adopted cluster often use the member's own key.
        is_shared = bool(fact.mode & 0o044) or not fact.owner.startswith(
            ("etcd:", "root:")
        )
        locks_out = target.was_adopted and path in CERTIFICATES and is_shared
        yield UnmanagedFile(path, reason, locks_out)


def _is_only_damaged(target: DesiredHost, path: str) -> bool:
    """Return whether the changed file contains nothing worth keeping."""
    if path in CA_VARIABLES:
        return not fingerprints(target.facts.ca_files.get(path, ""))
    return path == paths.REVOKED  # extra revocations are caught by a preflight check


def _manual_edit(target: DesiredHost, path: str, task: str = "deploy") -> UnmanagedFile:
    reason = Reason(
        f"{path} was changed by hand",
        f"{task} replaces it and keeps a copy next to it; to keep the change:"
        f" {DOCS_LINK}",
        target.facts.name,
    )
    return UnmanagedFile(path, reason)


def _cas_at_risk(target: DesiredHost, pki: MemberPki) -> Iterator[UnmanagedFile]:
    facts = target.facts
    for path, sent, who in (
        (paths.CLIENT_CA, pki.client_ca, "clients"),
        (paths.PEER_CA, pki.peer_ca, "members"),
    ):
        trusted = facts.trusted_pem(path)
        if sent is None or trusted == sent.decode():
            continue
        expected = certificates_in(sent + pki.replaced_cas)
        in_file = certificates_in(facts.ca_files.get(path, "").encode())
        for ca in dict.fromkeys(certificates_in(trusted.encode())):
            if ca in expected:
                continue
            name = ca.subject.rfc4514_string()
            message = (
                f"{path} has the CA {name}, which is not in {target.config.pki.dir}:"
                f" deploy would remove it and lock out the {who} of that CA"
            )
            if ca not in in_file:
                message = (
                    f"{path} no longer has the CA {name}: the next restart of etcd"
                    f" locks out the {who} of that CA"
                )
            reason = Reason(
                message, f"to keep it: `inv trust-ca {facts.name}`", facts.name
            )
            yield UnmanagedFile(
                path, reason, ca in in_file and not _was_deployed(target, path, ca)
            )


def _was_deployed(target: DesiredHost, path: str, ca: x509.Certificate) -> bool:
    """Return whether etcdops itself deployed this CA.

    If so, the CA was removed from pki.dir rather than added to the host by hand.
    """
    facts = target.facts
    named = facts.running.get(CA_VARIABLES[path], "").split(",")
    is_named = fingerprints(to_pem([ca]).decode()).issubset(named)
    return is_named or bool(path in facts.paths and facts.paths[path].is_ours)


def _check_certificate(
    target: DesiredHost, pki: MemberPki, path: str, now: datetime
) -> Iterator[UnmanagedFile]:
    facts = target.facts
    chain = certificates_in(facts.certificates.get(path, "").encode())
    if facts.paths[path].is_ours or not chain or chain[0].not_valid_after_utc <= now:
        return
    leaf = chain[0]
    info = inspect(to_pem([leaf]))
    is_changed = facts.is_manually_edited(path)
    lost_names = sorted(set(info.sans) - pki.names) if path != paths.CLIENT else []
    if not any(signed_by(leaf, ca) for ca in certificates_in(pki.known_cas)):
        reason = Reason(
            f"{path} was issued by the CA {leaf.issuer.rfc4514_string()}: deploy would"
            " replace it and lock out anything that trusts only that CA",
            (
                "to move to that CA, after which all other clients need new files and"
                " a restart: `inv rotate-ca --ca-cert=FILE --ca-key=FILE`"
            ),
            facts.name,
        )
        yield UnmanagedFile(path, reason, locks_out=path == paths.SERVER)
    elif lost_names:
        names = json.dumps([*(target.config.pki.names or ()), *lost_names])
        reason = Reason(
            f"{path} is also valid for {', '.join(lost_names)}: deploy would replace"
            " it and lock out anything that connects by that name",
            f"to keep it: `inv config pki.names {shlex.quote(names)}`",
            facts.name,
        )
        yield UnmanagedFile(path, reason, locks_out=is_changed)
    elif is_changed and now < renew_from(info):
        yield _manual_edit(target, path)


def reasons(unmanaged: Iterable[UnmanagedFile]) -> list[Reason]:
    """Return the reason for each file.

    Reasons with the same message all get the first one's hint, so that their hosts are
    reported on a single line.
    """
    hints: dict[str, str] = {}
    return [
        replace(reason, hint=hints.setdefault(reason.message, reason.hint))
        for reason in (file.reason for file in unmanaged)
    ]
