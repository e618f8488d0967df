"""Find limited certificates that have full access because authentication is off."""

from dataclasses import dataclass

from etcdops.errors import OpsError, Reason
from etcdops.formats.etcd.credentials import PROMETHEUS
from etcdops.formats.etcd.quorum_and_leader import Views
from etcdops.remote.cluster import auth_state
from etcdops.remote.hosts.member_certificates import CERTIFICATES
from etcdops.remote.runs.run import Run
from etcdops.tolerated import tolerate


@dataclass(frozen=True)
class Limits:
    """The certificates that rely on authentication, and whether it is enabled.

    Attributes:
        names: Their clients.
        are_enforced: None if that could not be checked.
        can_enable: Whether auth-enable supports the members' runtime.
    """

    names: tuple[str, ...] = ()
    are_enforced: bool | None = None
    can_enable: bool = True

    @property
    def reason(self) -> Reason | None:
        if self.are_enforced is not False:
            return None
        return Reason(
            f"authentication is off, so {', '.join(self.names)} can read and write all"
            " keys",
            "to enforce the limits: `inv auth-enable`"
            if self.can_enable
            else "keep these certificates as secret as those of the members",
        )


def read_limits(run: Run, views: Views) -> Limits:
    """Query one member, but only if there is a limited certificate."""
    with tolerate(OpsError, OSError):  # other checks report an unreadable pki.dir
        names = _limited_names(run)
        if not names:
            return Limits(are_enforced=True)
        serving = [name for name, view in views.items() if view.has_quorum][:1]
        if serving:
            runtime = CERTIFICATES.of(views[serving[0]]).runtime
            is_on = auth_state.query(run, serving)
            return Limits(names, is_on, can_enable=not runtime.in_container)
    return Limits()


def _limited_names(run: Run) -> tuple[str, ...]:
    if not run.config.cluster.tls:
        return ()
    # Imported here to keep the start of status fast.
    from etcdops.tasks.clients import application, enforcement
    from etcdops.tasks.monitoring.prometheus_files import DEFAULT_DIR, has_certificate

    keystore = run.keystore
    clients = enforcement.limited(application.read_unrevoked(keystore))
    names = tuple(client.name for client in clients)
    has_prometheus = has_certificate(keystore, run.config.resolve(DEFAULT_DIR))
    return (*names, PROMETHEUS) if has_prometheus else names
