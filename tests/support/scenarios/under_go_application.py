"""The tasks that the Go application runs through, and the reasons for omitting others.

tests/unit/test_go_application.py checks that every task is in one of the two groups.
"""

from tests.support.cluster import kept
from tests.support.cluster.addresses import CHANGE, new_address
from tests.support.cluster.members import address
from tests.support.cluster.restores import killed
from tests.support.cluster.rotation_prompts import (
    LEAVES_PROMPT,
    RETIRE_PROMPT,
    START_PROMPT,
)
from tests.support.hosts import NEW, VERSION
from tests.support.scenarios import life
from tests.support.scenarios.application_operator import Operator, Step

# An outage may outlast the leases, which the application notices and repairs by itself.
OUTAGE = ("session-lost", "registration-lost")
# A restore also loses writes, and a client learns of a lost lock only at its next
# renewal. Within one TTL, the application must have one leader and a working mutex.
ROLLBACK = (*OUTAGE, "not-linearizable", "two-leaders", "two-mutex-owners")
LEASE_SECONDS = 30  # as in locks.go
# etcd adds an election timeout to every lease, and the application retries each second.
ROLLBACK_SECONDS = LEASE_SECONDS + 5


def change_setting(name: str, value: int) -> Step:
    return Step(f"config cluster.settings.{name} {value}")


def write_other_keys(operator: Operator) -> None:
    life.write_keys(operator.project)


def create_textfile_directory(operator: Operator) -> None:
    operator.project.hosts.each(f"mkdir -p {life.TEXTFILES}")


def move_host(operator: Operator) -> None:
    script = CHANGE.format(old=address("etcd02"), new=new_address("etcd02"))
    operator.project.hosts.sh("etcd02", script)


def move_host_back(operator: Operator) -> None:
    script = CHANGE.format(old=new_address("etcd02"), new=address("etcd02"))
    operator.project.hosts.sh("etcd02", script)


def change_application_leader(operator: Operator) -> None:
    """Make a different instance lead than in the backup, with the same leases."""
    for application in operator.applications:
        application.send("resign")


def interrupt_restore(operator: Operator) -> None:
    killed(operator.project, "latest", "new data coming")


ROUTINE = [
    change_setting("snapshot-count", 20000),
    Step("deploy"),
    change_setting("snapshot-count", 30000),
    Step("install"),
    Step("configure"),
    Step("distribute"),
    Step("restart"),
    Step("stop etcd02"),
    Step("start etcd02"),
    Step("reboot --yes"),
    Step("move-leader"),
    Step("put /other/key value"),
    Step("backup", write_other_keys),
    Step(f"del {kept.PREFIX} --prefix --yes"),
    Step(f"restore-keys {kept.PREFIX} --yes"),
    Step("snapshot.verify latest --drill"),
    Step("compact --keep=1 --yes"),
    Step("defrag --force"),
    Step("space"),
    Step("snapshot.schedule"),
    Step("upkeep"),
    Step("snapshot.unschedule"),
    Step(f"config monitoring.textfiles {life.TEXTFILES}", create_textfile_directory),
    Step("export-metrics"),
]
ACCESS = [
    Step("rotate-certs"),
    Step("client.renew shop"),
    Step("client.add other /other/"),
    Step("monitoring"),
    Step("client.revoke other --yes"),
    Step("trust-ca", lambda operator: life.company_ca(operator.project)),
    Step("deploy --yes"),
    # The operator stops at each prompt to prepare the applications.
    Step(
        "rotate-ca",
        answers={START_PROMPT: "yes", LEAVES_PROMPT: "no"},
        code=3,
        may_ask_for_restart=True,
    ),
    Step("client.renew", may_ask_for_restart=True),
    Step(
        "rotate-ca",
        answers={LEAVES_PROMPT: "yes", RETIRE_PROMPT: "no"},
        code=3,
        may_ask_for_restart=True,
    ),
    Step("client.renew", may_ask_for_restart=True),
    Step("rotate-ca", answers={RETIRE_PROMPT: "yes"}, may_ask_for_restart=True),
    Step("auth-disable --yes"),
    # The applications stay on https, which the members serve until --close-https.
    Step("disable-tls --yes"),
    Step("enable-tls --close-http --yes"),
    Step("auth-enable --yes"),
]
# The applications know only the first three addresses.
MEMBERS = [
    Step(f"add-member etcd04 {address('etcd04')}"),
    Step("move-leader etcd03"),
    Step("remove-member etcd03 --yes"),
    Step(f"replace-member etcd04 etcd03 {address('etcd03')} --yes"),
    Step(
        "replace-member etcd02 --yes",
        lambda operator: life.lose_data(operator.project),
    ),
    Step(f"move-member etcd02 {new_address('etcd02')} --yes", move_host),
    Step(f"move-member etcd02 {address('etcd02')} --yes", move_host_back),
    Step(f"upgrade {NEW} --yes"),
    Step(f"downgrade {VERSION} --yes"),
]
RESTORES = [
    Step("backup"),
    Step(
        "restore latest --yes",
        change_application_leader,
        allowed=ROLLBACK,
        patience=ROLLBACK_SECONDS,
    ),
    Step("snapshot.drop --yes", lambda operator: life.old_data(operator.project)),
    Step("restore-undo --yes", interrupt_restore, allowed=OUTAGE),
    Step(
        "recover --yes",
        lambda operator: life.lose_two_hosts(operator.project),
        allowed=ROLLBACK,
        patience=ROLLBACK_SECONDS,
    ),
]
SCENARIOS = [ROUTINE, ACCESS, MEMBERS, RESTORES]

LOCAL = "changes only files on the control machine"
EXEMPT = {
    "adopt": "only reads the hosts, and writes the project directory",
    "destroy": "leaves no cluster for an application to use",
    "etcdctl": "does whatever the operator types",
    "gen-ca": LOCAL,
    "gen-server-cert": LOCAL,
    "init": LOCAL,
    "lab.*": "manages practice hosts, not a cluster",
    "snapshot.keep": "only writes to the store",
    "snapshot.prune": "deletes only backups",
    "snapshot.rebuild": "reads a data directory, and writes a snapshot file",
    "ssh": "does whatever the operator types",
    "upkeep.schedule": "installs a timer on the control machine",
    "upkeep.unschedule": "removes a timer from the control machine",
}
