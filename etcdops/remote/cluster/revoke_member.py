"""Shuts out a host whose member has left: nobody gets into the cluster with its
certificates any more.

Their serial numbers go on the revocation list, which every member reads at each
handshake, on both ports. As long as the certificates are in pki.dir/members/NAME, this
is still to be done. Then the folder is moved away, so that a new member of that name
gets new keys.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from datetime import datetime
from pathlib import Path

from etcdops import atomic_file, paths
from etcdops.formats.etcd.known_bugs import ACCEPTS_REVOKED, known_bugs
from etcdops.pki import revocation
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
    "only new CAs end that, and every client then needs new files: `inv rotate-ca`"
)


def has_keys(run: Run, name: str, own: HostFacts | None = None) -> bool:
    """Whether there are certificates for a member of this name: in pki.dir, or on its
    host, whose facts are ``own``, from another copy of pki.dir."""
    if not run.config.cluster.tls:
        return False
    local_serials = revocation.serials_in(run.keystore.directory / MEMBERS / name)
    return any(local_serials) or bool(own and serials_from_other_copy(run, own))


def refuse_stale_crl(run: Run, others: Facts) -> None:
    """``Refused`` if the list in pki.dir is older than that of a host: sending it would
    let somebody in again."""
    keystore = run.keystore
    if run.config.cluster.tls and keystore.directory.exists():
        local_crl = keystore.read(REVOKED)
        preflight.refuse_hosts(
            others, lambda fact: preflight.tls.revocation_list_lost(fact, local_crl)
        )


def steps(
    run: Run, name: str, others: Facts, own: HostFacts | None = None
) -> list[Step]:
    """Revoke the certificates of ``name``, which is no member any more, and send the
    list to the hosts ``others``. ``own``: the facts of its host, if it may have some
    that another copy of pki.dir has issued."""
    if not run.config.cluster.tls:
        return []
    revoke_step = revocation_step(run, [name], own)
    sent = _crl_changes(run, others, is_known=not revoke_step.lines)
    return [
        revoke_step,
        Step(
            [f"{host}  {paths.REVOKED}" for host in sent],
            lambda: host_changes.push(run, _crl_changes(run, others)),
        ),
    ]


def revocation_step(
    run: Run, names: Sequence[str], own: HostFacts | None = None
) -> Step:
    """Revoke the certificates of these members. ``own``: as for ``steps``."""
    pki = run.config.pki.dir

    def revoke_all() -> None:
        if own:
            record_other_copies(run, [own])
        for name in names:
            revoke(run, name)

    lines = [
        f"here  revoke the certificates in {pki}/{MEMBERS}/{name}, and move them to"
        f" {pki}/revoked"
        for name in names
        if has_keys(run, name, own)
    ]
    return Step(lines, revoke_all)


def _crl_changes(run: Run, others: Facts, *, is_known: bool = True) -> Changes:
    """The hosts that have another revocation list than pki.dir, and the change.

    ``is_known``: False if somebody is yet to be put on the list.
    """
    crl = run.keystore.read(REVOKED)
    if is_known and crl is None:
        return {}  # nobody was ever on it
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
    """The certificates on a host that another copy of pki.dir has issued: this one does
    not know them."""
    pki = run.keystore.directory
    return on_host(fact) - revocation.in_use(pki) - revocation.read(pki)


def on_host(fact: HostFacts) -> frozenset[int]:
    """The serial numbers of the certificates on a host."""
    return frozenset(
        serial
        for pem in fact.certificates.values()
        for serial in revocation.serials_of(pem.encode())
    )


def record_other_copies(run: Run, facts: Iterable[HostFacts]) -> None:
    """Record the certificates that another copy of pki.dir has issued for members, so
    that they are revoked with the member."""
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
    """Say that another copy of pki.dir may have renewed the certificates of ``name``,
    and cannot be revoked here.

    ``own``: the facts of its host, which may still have them.
    """
    if not run.config.cluster.tls or (own and own.certificates):
        return
    renewed = [
        other for other, fact in others.items() if serials_from_other_copy(run, fact)
    ]
    if renewed:
        run.ui.warn(
            f"another copy of {run.config.pki.dir} has renewed the certificates of"
            f" {', '.join(renewed)}, and perhaps those of {name}, which would still"
            f" give access: use that copy; if it is lost, go on, and then {ROTATE_CA_HINT}"
        )


def revoke(run: Run, name: str) -> None:
    """Put the certificates of ``name`` on the list in pki.dir, and move its folder
    away."""
    pki = run.keystore.directory
    now = run.now()
    directory = pki / MEMBERS / name
    serials = revocation.serials_in(directory)
    if not serials:
        if not _is_set_aside(pki, name):
            run.ui.warn(
                f"{run.config.pki.dir}/{MEMBERS}/{name} is not here, so the"
                f" certificates of {name} still give access; {ROTATE_CA_HINT}"
            )
        return
    shared = serials & revocation.in_use(pki, without=name)
    revocation.add(pki, serials - shared, now, for_members=True)
    set_aside(pki, directory, now)
    if shared:
        run.ui.warn(
            f"{name} had a certificate that others use, too, so it still gives access;"
            f" {ROTATE_CA_HINT}"
        )


def set_aside(pki: Path, directory: Path, now: datetime) -> None:
    """Move the certificates of somebody who is shut out to pki.dir/revoked."""
    with atomic_file.locked(pki):
        moved = pki / "revoked" / f"{directory.name}-{now:%Y%m%dT%H%M%SZ}"
        atomic_file.create_private_dir(moved.parent)
        atomic_file.move(directory, moved)


def _is_set_aside(pki: Path, name: str) -> bool:
    return any((pki / "revoked").glob(f"{name}-????????T??????Z"))


def lost_hosts(run: Run, facts: Iterable[HostFacts]) -> list[str]:
    """The members in pki.dir that are on none of the hosts ``facts``.

    A host without certificates is a new one, and must not get those of a lost one.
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
    """Whether certificates can be issued here: the key of a CA may be elsewhere."""
    return all(ca and ca.key_pem for _, ca in run.keystore.cas())


def custom_crl_setting(run: Run) -> str:
    """The setting with which the operator names a revocation list, '' if there is none.

    etcd reads that list then, and not ours.
    """
    for setting in REVOCATION_SETTINGS.values():
        if setting in run.config.cluster.settings:
            return setting
    return ""


def warn_of_old_members(run: Run, name: str, others: Facts) -> None:
    """Say which members read the list only after a restart, because they were started
    before both of their ports had one, and whether their release ignores it.

    If nothing of ``name`` could be revoked, ``revoke`` or its caller has said so, and a
    restart would not help.
    """
    if not run.config.cluster.tls or not _is_set_aside(run.keystore.directory, name):
        return
    version = run.config.cluster.version
    for bug in known_bugs(version, run.config.cluster.settings):
        if bug.what == ACCEPTS_REVOKED:
            run.ui.warn(
                f"etcd {version} {bug.what}, so those of {name} still give access; to"
                " end that, upgrade at least this far:"
                f" `inv upgrade --to={bug.fixed_in}`"
            )
    if setting := custom_crl_setting(run):
        run.ui.warn(
            f"cluster.settings has a {setting} of your own: add the certificates of"
            f" {name} to it, from {run.config.pki.dir}/revoked"
        )
    old = [
        host
        for host, fact in others.items()
        if fact.is_running and not fact.running.keys() >= REVOCATION_SETTINGS.keys()
    ]
    if old:
        run.ui.warn(
            f"the certificates of {name} still give access to {', '.join(old)}, until"
            " the next restart; to restart them now, one at a time: `inv deploy`"
        )
