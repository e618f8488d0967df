"""Builders for configurations, host facts and member responses.

Each builder has defaults, so a test specifies only the values that matter to it. The
cluster is always etcd01 to etcd03 at 192.0.2.11 to 192.0.2.13, and etcd01 is the
leader.

The members differ in their directories and ports (``LAYOUTS``), and the builders
default to etcd02. A test therefore fails if the code uses the first member's value, or
the default, in place of a member's own. etcd01 has the default layout.
"""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any

from etcdops import paths
from etcdops.config.settings import Config, MemberDefaults
from etcdops.formats.etcd.etcdctl_output import ClusterMember, EndpointStatus, View
from etcdops.formats.etcd.restore_state import RestoreState
from etcdops.formats.etcd.runtime import MANAGED_UNIT
from etcdops.formats.etcd.why_down import ServiceFacts
from etcdops.host_results import HostResults
from etcdops.pki.keystore import Keystore
from etcdops.recovery.lost_writes import rollback
from etcdops.recovery.plan.member_wal import WALS
from etcdops.remote.hosts import tls_stage
from etcdops.remote.hosts.connected_clients import CONNECTED
from etcdops.remote.hosts.facts import HostFacts, Listener, PathFact, UnitFact
from etcdops.remote.hosts.member_certificates import CERTIFICATES, MemberCertificates
from etcdops.remote.hosts.restart_state import RestartState
from etcdops.remote.runs.run import Run
from etcdops.tasks.applications.api_server import API_SERVER
from etcdops.tasks.doctor.inspection import WRITE_SECONDS, HostInspection, Inspection
from etcdops.tasks.doctor.rejections import REJECTIONS
from etcdops.tasks.monitoring import expiry
from etcdops.tasks.status.slow_requests import SLOW_REQUESTS, SlowRequests
from tests.support.builders.probes import asked

NAMES = ("etcd01", "etcd02", "etcd03")
VERSION = "3.6.16"
TOKEN = "etcd-cluster-20260820T120000Z-0a1b2c3d"
CLUSTER_ID = 0xC1
ACTIVE = UnitFact("active", "enabled", paths.UNIT, pid=700)
ROOM = {paths.DATA_DIR: 8 << 30, paths.RELEASES: 8 << 30}
# The keys of config.yaml that each member overrides.
LAYOUTS: dict[str, dict[str, Any]] = {
    "etcd02": {
        "client_port": 2479,
        "peer_port": 2480,
        "data_dir": "/srv/data2",
        "wal_dir": "/mnt/wal2",
    },
    "etcd03": {
        "client_port": 2579,
        "peer_port": 2580,
        "data_dir": "/srv/data3",
        "wal_dir": "/mnt/wal3",
    },
}


def address(name: str) -> str:
    return f"192.0.2.{10 + number(name)}"


def number(name: str) -> int:
    return int(name.removeprefix("etcd"))


def layout(name: str) -> MemberDefaults:
    """Return the ports and directories that ``name`` has in ``config()``."""
    return MemberDefaults(**LAYOUTS.get(name, {}))


def peer_url(name: str, scheme: str = "https", host: str = "") -> str:
    """Return a member's peer URL, optionally with ``host`` in place of its address."""
    return f"{scheme}://{host or address(name)}:{layout(name).peer_port}"


def client_url(name: str, scheme: str = "https", host: str = "") -> str:
    return f"{scheme}://{host or address(name)}:{layout(name).client_port}"


def config(
    version: str = VERSION,
    members: tuple[Any, ...] = NAMES,
    *,
    release: Any = (),
    uniform: bool = False,
    **cluster: Any,
) -> Config:
    """Return a configuration for the test cluster.

    ``members`` holds names, or mappings as in config.yaml. Other keyword arguments
    become keys of the ``cluster`` section, and no member overrides those by default.
    With ``uniform``, ``LAYOUTS`` does not apply at all.
    """

    def entry(member: Any) -> dict[str, Any]:
        if not isinstance(member, dict):
            member = {"name": member, "address": address(member)}
        own = {} if uniform else LAYOUTS.get(member["name"], {})
        return {key: own[key] for key in own if key not in cluster} | member

    return Config.model_validate(
        {
            "cluster": {"name": "etcd-cluster", "version": version, **cluster},
            "members": [entry(member) for member in members],
            "release": dict(release),
        }
    )


def fresh(name: str = "etcd02", **known: Any) -> HostFacts:
    """Return the facts of an untouched host, with fields overridden by ``known``."""
    wal_dir = layout(name).wal_dir
    facts = HostFacts(
        name=name,
        machine="x86_64",
        boot_id=f"boot-of-{name}",
        systemd=252,
        has_user=False,
        clock=(-0.02, 0.02),
        paths={},
        conf={},
        identity={},
        ca_files={},
        releases={},
        unit=UnitFact(),
        unit_text="",
        database_size=0,
        certificates={},
        runtime=MANAGED_UNIT,
        running={},
        executable="",
        overwritten={},
        data="",
        mounted=False,
        data_path=paths.STATE_DIR,
        wal_path="",
        revocation_list=b"",
        misplaced_data="",
        mount_obstacle="",
        free_space=ROOM | ({wal_dir: 8 << 30} if wal_dir else {}),
        read_only={},
        wants_reboot="",
        missing_programs=(),
        package_manager="",
        addresses=frozenset({"127.0.0.1", "::1", address(name)}),
        resolved={},
        listeners=(),
        view=View(),
        next_start=RestartState(),
    )
    return replace(facts, **known)


def interrupted(facts: HostFacts, id_: str) -> HostFacts:
    """Return ``facts`` as they would be after restore ``id_`` was interrupted."""
    return with_restore(facts, RestoreState(blocked_by=id_))


def with_restore(facts: HostFacts, restore: RestoreState) -> HostFacts:
    return replace(facts, view=replace(facts.view, restore=restore))


def with_restores(
    facts: HostResults[HostFacts], restores: Mapping[str, RestoreState]
) -> HostResults[HostFacts]:
    """Return ``facts`` with the restore state of each host taken from ``restores``."""
    return facts.map(
        lambda fact: with_restore(fact, restores.get(fact.name, RestoreState()))
    )


def prepared(name: str = "etcd02", **known: Any) -> HostFacts:
    """Return the facts of a host that is ready to start etcd for the first time."""
    conf = {"ETCD_INITIAL_CLUSTER_TOKEN": TOKEN, "ETCD_INITIAL_CLUSTER_STATE": "new"}
    unit = UnitFact(enabled="enabled", fragment=paths.UNIT)
    return fresh(
        name,
        **{
            "has_user": True,
            "conf": conf,
            "releases": {VERSION: "aa"},
            "unit": unit,
            "data_path": layout(name).data_dir,
            "wal_path": layout(name).wal_dir,
            **known,
        },
    )


def cut_short(name: str = "etcd02", **known: Any) -> HostFacts:
    """Return the facts of a member that stopped before the cluster first formed.

    The member has data but no identity.
    """
    return prepared(name, **{"data": "wal", **known})


def serving(name: str = "etcd02", **known: Any) -> HostFacts:
    """Return the facts of a healthy, running member that etcdops deployed."""
    ports = layout(name).client_port, layout(name).peer_port, paths.METRICS_PORT
    running = {
        "ETCD_LISTEN_CLIENT_URLS": (
            f"{client_url(name)},{client_url(name, host='127.0.0.1')}"
        ),
        "ETCDOPS_STARTED_WITH": "0",
    }
    return cut_short(
        name,
        **{
            "conf": {
                "ETCD_INITIAL_CLUSTER_TOKEN": TOKEN,
                "ETCD_INITIAL_CLUSTER_STATE": "existing",
            },
            "identity": identity(name),
            "unit": ACTIVE,
            "running": running,
            "executable": f"{paths.RELEASES}/{VERSION}/etcd",
            "listeners": tuple(Listener(port, ACTIVE.pid, "etcd") for port in ports),
            "view": view(name),
            "next_start": RestartState(has_seen_files=True),
            **known,
        },
    )


def examined(
    facts: HostFacts,
    *,
    write_seconds: Sequence[float] = (),
    slow: SlowRequests | None = None,
    **known: Any,
) -> HostInspection:
    """Return an inspection with results for every probe of doctor, check and upkeep."""
    answers: dict[Any, Any] = {WRITE_SECONDS: write_seconds, SLOW_REQUESTS: slow or {}}
    answers[CERTIFICATES] = _member_certificates(facts)
    answers[tls_stage.STAGE] = tls_stage.of_host(facts)
    answered = asked(
        facts.view, *rollback.PROBES, WALS, API_SERVER, CONNECTED, REJECTIONS
    )
    answered = replace(answered, probed={**answered.probed, **answers})
    return HostInspection(**vars(replace(facts, view=answered)), **known)


def _member_certificates(facts: HostFacts) -> MemberCertificates:
    files = {**facts.certificates, **facts.ca_files}
    by_role = {Path(file).stem: file for file in files}
    pems = {role: files[file].encode() for role, file in by_role.items()}
    by_role["server"] = facts.runtime.certificate or paths.SERVER
    return MemberCertificates(facts.runtime, by_role, pems)


def with_certificates(state: Inspection) -> Inspection:
    """Add the certificates of the inspected hosts, as if pki.dir were missing."""
    run = Run(Path("config.yaml"))
    run.config = state.config
    run.keystore = Keystore(Path("/nonexistent"), state.config.pki)
    return replace(state, certificates=expiry.in_use(run, state.answers))


def three(
    make: Callable[[str], HostFacts], *others: HostFacts
) -> HostResults[HostFacts]:
    """Return facts for all three hosts, from ``make`` unless given in ``others``."""
    return HostResults(
        {name: make(name) for name in NAMES} | {other.name: other for other in others}
    )


def identity(name: str) -> dict[str, Any]:
    return {
        "cluster": "etcd-cluster",
        "token": TOKEN,
        "cluster_id": f"{CLUSTER_ID:x}",
        "name": name,
        "member_id": f"{number(name):x}",
    }


def status(
    name: str = "etcd02", *, leader: str = "etcd01", **known: Any
) -> EndpointStatus:
    """Return a member's endpoint status; an empty ``leader`` means it has none."""
    usual = EndpointStatus(
        cluster_id=CLUSTER_ID,
        member_id=number(name),
        version=VERSION,
        db_size=20480,
        db_in_use=16384,
        leader=number(leader) if leader else 0,
        term=2,
        index=5000,
        applied=5000,
        revision=41,
        learner=False,
        errors=(),
    )
    return replace(usual, **known)


def member(name: str, **known: Any) -> ClusterMember:
    """Return an entry of the member list."""
    peer, client = peer_url(name), client_url(name)
    return replace(
        ClusterMember(number(name), name, (peer,), (client,), learner=False), **known
    )


def unstarted(name: str, **known: Any) -> ClusterMember:
    """Return the member list entry of a member that was added but never started."""
    return replace(member(name, **known), name="", client_urls=())


def view(name: str = "etcd02", **known: Any) -> View:
    """Return the view of a healthy member."""
    return replace(
        View(True, 2.0, status(name), tuple(member(peer) for peer in NAMES)), **known
    )


def silent(**known: Any) -> View:
    """Return the view of a stopped member; ``known`` is passed to ``ServiceFacts``."""
    return View(service=ServiceFacts(**known))


def hanging() -> View:
    """Return the view of a member that is running but not responding."""
    service = ServiceFacts(runs=True, active="active")
    return View(False, error="context deadline exceeded", service=service)


def path(
    kind: str = "file", mode: int = 0o644, owner: str = "root:root", **known: Any
) -> PathFact:
    return PathFact(kind, mode, owner, **known)
