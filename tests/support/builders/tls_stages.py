"""Host facts for members at each stage of enabling or disabling TLS."""

from etcdops.remote.hosts.facts import HostFacts
from etcdops.remote.hosts.tls_stage import TlsStage
from tests.support.builders.cluster_state import address, layout, member, serving, view


def urls(name: str, port: int, *schemes: str) -> str:
    return ",".join(f"{scheme}://{address(name)}:{port}" for scheme in schemes)


def settings(stage: TlsStage, name: str = "etcd02") -> dict[str, str]:
    return {
        "ETCD_LISTEN_CLIENT_URLS": urls(name, layout(name).client_port, *stage.clients),
        "ETCD_LISTEN_PEER_URLS": urls(name, layout(name).peer_port, stage.peers),
        "ETCDOPS_STARTED_WITH": "0",
    }


def at(
    stage: TlsStage, name: str = "etcd02", *, dialled: str = "", **known: object
) -> HostFacts:
    """Return the facts of a member that is serving at ``stage``.

    ``dialled`` overrides the scheme that its peers use to connect to it.
    """
    own = member(
        name, peer_urls=(urls(name, layout(name).peer_port, dialled or stage.peers),)
    )
    running = settings(stage, name)
    return serving(
        name,
        **{
            "running": running,
            "conf": running,
            "view": view(name, members=(own,)),
            **known,
        },
    )
