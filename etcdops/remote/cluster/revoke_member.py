"""Revoke the certificates of a removed member, so that its host loses access.

The serial numbers are added to the certificate revocation list (CRL), which members
read at every handshake on both ports. The directory pki.dir/members/NAME is then set
aside, so that a new member with the same name gets new keys. As long as that directory
has certificates, their revocation is still pending. The task must end with the step
from ``revoked_connections``.

Operators may have several copies of pki.dir, so a host can have certificates that this
copy did not issue. Those are revoked too, but inherited ones never are; see
``pki.inherited``.
"""

from collections.abc import Iterable, Sequence
from datetime import datetime
from pathlib import Path

from etcdops import atomic_file, local_files, paths
from etcdops.formats.etcd.known_bugs import ACCEPTS_REVOKED, known_bugs
from etcdops.pki import inherited, revocation
from etcdops.pki.client_advice import CLIENTS_NEED_NEW_CA
from etcdops.pki.layout import MEMBERS, REVOKED
from etcdops.remote.cluster import host_changes
from etcdops.remote.cluster.host_changes import Changes
from etcdops.remote.hosts import preflight
from etcdops.remote.hosts.desired import REVOCATION_SETTINGS
from etcdops.remote.hosts.facts import Facts, HostFacts
from etcdops.remote.hosts.resources import File, diff
from etcdops.remote.runs.run import Run
from etcdops.remote.runs.steps import Step

ROTATE_CA_HINT = (
    f"only new CAs can revoke that access, after which {CLIENTS_NEED_NEW_CA}:"
    " `inv rotate-ca`"
)


def has_keys(run: Run, name: str, own: HostFacts | None = None) -> bool:
    """Return whether any certificates exist for the member ``name``.

    They may be in pki.dir, or on the member's host (described by ``own``) if a
    different copy of pki.dir issued them.
    """
    if not run.config.cluster.tls:
        return False
    local_serials = revocation.serials_in(run.keystore.directory / MEMBERS / name)
    return any(local_serials) or bool(own and serials_from_other_copy(run, own))


def refuse_stale_crl(run: Run, others: Facts) -> None:
    """Raise ``Refused`` if the CRL in pki.dir is older than the CRL on any host.

    Pushing it would make revoked certificates valid again.
    """
    keystore = run.keystore
    if run.config.cluster.tls and local_files.exists(keystore.directory):
        local_crl = keystore.read(REVOKED)
        preflight.refuse_hosts(
            others, lambda fact: preflight.tls.revocation_list_lost(fact, local_crl)
        )


def steps(
    run: Run, name: str, others: Facts, own: HostFacts | None = None
) -> list[Step]:
    """Return the steps that revoke a former member's certificates and push the CRL.

    Args:
        others: The hosts that receive the CRL.
        own: The former member's host, if it may have certificates issued by a different
            copy of pki.dir.
    """
    if not run.config.cluster.tls:
        return []
    revoke_step = revocation_step(run, [name], own)
    return [revoke_step, send_step(run, others, is_known=not revoke_step.lines)]


def send_step(run: Run, hosts: Facts, *, is_known: bool) -> Step:
    """Return a step that pushes the CRL. See ``_crl_changes`` for ``is_known``."""
    sent = _crl_changes(run, hosts, is_known=is_known)
    return Step(
        [f"{host}  {paths.REVOKED}" for host in sent],
        lambda: host_changes.push(run, _crl_changes(run, hosts)),
    )


def revocation_step(
    run: Run, names: Sequence[str], own: HostFacts | None = None
) -> Step:
    """Return a step that revokes these members' certificates in pki.dir.

    See ``steps`` for ``own``.
    """

    def revoke_all() -> None:
        if own:
            record_other_copies(run, [own])
        for name in names:
            revoke(run, name)

    lines = [_plan_line(run, name) for name in names if has_keys(run, name, own)]
    return Step(lines, revoke_all)


def _plan_line(run: Run, name: str) -> str:
    pki = run.config.pki.dir
    line = (
        f"here  revoke the certificates in {pki}/{MEMBERS}/{name}, and move them to"
        f" {pki}/revoked"
    )
    if inherited.serials_in(run.keystore, run.keystore.directory / MEMBERS / name):
        line += "  (revokes only those that etcdops issued)"
    return line


def _crl_changes(run: Run, others: Facts, *, is_known: bool = True) -> Changes:
    """Return the changes for the hosts whose CRL differs from the one in pki.dir.

    ``is_known`` is False if an earlier step will add to the CRL, so that its final
    content is not known yet.
    """
    crl = run.keystore.read(REVOKED)
    if is_known and crl is None:
        return {}  # nothing has ever been revoked
    new = File(paths.REVOKED, crl if is_known else None)
    changes = {
        host: diff([new], fact)
        for host, fact in others.items()
        if paths.SSL_DIR in fact.paths
    }
    return {
        host: changes_on_host
        for host, changes_on_host in changes.items()
        if changes_on_host
    }


def serials_from_other_copy(run: Run, fact: HostFacts) -> frozenset[int]:
    """Return the serial numbers on a host that this copy of pki.dir does not know."""
    pki = run.keystore.directory
    return on_host(fact) - revocation.in_use(pki) - revocation.read(pki)


def on_host(fact: HostFacts) -> frozenset[int]:
    """Return the serial numbers of the certificates on a host."""
    return frozenset(
        serial
        for pem in fact.certificates.values()
        for serial in revocation.serials_of(pem.encode())
    )


def record_other_copies(run: Run, facts: Iterable[HostFacts]) -> None:
    """Record member certificates that were issued by a different copy of pki.dir.

    This ensures that they too are revoked when the member is removed.
    """
    if not run.config.cluster.tls:
        return
    pki = run.keystore.directory
    for fact in facts:
        if serials := serials_from_other_copy(run, fact):
            with atomic_file.locked(pki):
                revocation.record_other_serials(pki / MEMBERS / fact.name, serials)


def warn_of_other_copy(
    run: Run, name: str, own: HostFacts | None, others: Facts
) -> None:
    """Warn if ``name`` may have certificates that cannot be revoked from here.

    If a different copy of pki.dir renewed the certificates on ``others``, it may also
    have renewed those of ``name``. There is no warning if they can still be read from
    the member's host, which ``own`` describes.
    """
    if not run.config.cluster.tls or (own and own.certificates):
        return
    renewed = [
        other for other, fact in others.items() if serials_from_other_copy(run, fact)
    ]
    if renewed:
        run.ui.warn(
            f"another copy of {run.config.pki.dir} has renewed the certificates of"
            f" {', '.join(renewed)}, and possibly of {name}, which would still grant"
            " access: use that copy, or continue if it is lost; in that case,"
            f" {ROTATE_CA_HINT}"
        )


def revoke(run: Run, name: str) -> None:
    """Add the certificates of ``name`` to the local CRL, and set them aside."""
    pki = run.keystore.directory
    now = run.now()
    directory = pki / MEMBERS / name
    serials = revocation.serials_in(directory)
    if not serials:
        if not _is_set_aside(pki, name):
            run.ui.warn(
                f"{run.config.pki.dir}/{MEMBERS}/{name} is missing, so the"
                f" certificates of {name} still grant access; {ROTATE_CA_HINT}"
            )
        return
    kept = serials & _of_others(pki, name)
    kept |= inherited.serials_in(run.keystore, directory)
    revocation.add(pki, serials - kept, now, for_members=True)
    if kept - revocation.read(pki) and inherited.may_be_trusted(run.keystore):
        run.ui.warn(
            f"{name} had a certificate that etcdops did not issue for it and that"
            " others may use, so it is not revoked, and still grants access until it"
            f" expires or its CA is replaced; {ROTATE_CA_HINT}"
        )
    set_aside(pki, directory, now)


def _of_others(pki: Path, name: str) -> frozenset[int]:
    """Return the serial numbers of the operator and all other members, even former."""
    former = map(revocation.serials_in, (pki / "revoked").glob("*/"))
    return revocation.in_use(pki, without=name).union(*former)


def set_aside(pki: Path, directory: Path, now: datetime) -> None:
    """Move a directory of revoked certificates to pki.dir/revoked."""
    with atomic_file.locked(pki):
        # No later write would replace the temporary files that a killed run left here.
        for path in directory.glob(atomic_file.temporary_path(Path("*")).name):
            atomic_file.remove(path)
        moved = pki / "revoked" / f"{directory.name}-{now:%Y%m%dT%H%M%SZ}"
        atomic_file.create_private_dir(moved.parent)
        atomic_file.move(directory, moved)


def _is_set_aside(pki: Path, name: str) -> bool:
    return any((pki / "revoked").glob(f"{name}-????????T??????Z"))


def lost_hosts(run: Run, facts: Iterable[HostFacts]) -> list[str]:
    """Return the members that have certificates in pki.dir but whose host is gone.

    A member's host is gone if it is not in ``facts``. A host without certificates is a
    replacement and must not inherit its predecessor's, so its member is included too,
    provided that new certificates can be issued.
    """
    members = {fact.name: fact for fact in facts}
    lost = []
    for directory in sorted((run.keystore.directory / MEMBERS).glob("*/")):
        name = directory.name
        fact = members.get(name)
        is_lost = fact is None or (paths.CLIENT not in fact.paths and can_issue(run))
        if is_lost and has_keys(run, name):
            lost.append(name)
    return lost


def can_issue(run: Run) -> bool:
    """Return whether the private keys of all CAs are available on this machine."""
    return all(ca and ca.key_pem for _, ca in run.keystore.cas())


def custom_crl_setting(run: Run) -> str:
    """Return the name of the setting that points to the operator's own CRL, or ''.

    If there is one, etcd reads that CRL instead of ours.
    """
    for setting in REVOCATION_SETTINGS.values():
        if setting in run.config.cluster.settings:
            return setting
    return ""


def warn_of_ignored_crl(run: Run, name: str) -> None:
    """Warn if members will keep accepting the revoked certificates of ``name``.

    That happens if their etcd release ignores the CRL with certain settings, or if they
    use the operator's own CRL. Do nothing if no certificates could be revoked, because
    ``revoke`` or its caller has already reported that.
    """
    if not run.config.cluster.tls or not _is_set_aside(run.keystore.directory, name):
        return
    version = run.config.cluster.version
    for bug in known_bugs(version, run.config.cluster.settings):
        if bug.what == ACCEPTS_REVOKED:
            problem = bug.describe(f"etcd {version}")
            run.ui.warn(
                f"{problem}, so the certificates of {name} still grant"
                " access; to fix that, upgrade to this release or later:"
                f" `inv upgrade --to={bug.fixed_in}`"
            )
    if setting := custom_crl_setting(run):
        run.ui.warn(
            f"cluster.settings sets your own {setting}: add the certificates of {name}"
            f" from {run.config.pki.dir}/revoked to that list"
        )
