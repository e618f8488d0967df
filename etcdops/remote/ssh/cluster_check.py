"""Keep a task from changing a cluster other than the one that config.yaml names.

A copy of config.yaml may have a new name but the original addresses. Every host script,
including the lock, therefore starts with check-cluster.sh, which compares the name with
the host's identity. A host without an identity passes.

The task's *policy* determines what happens on a host of another cluster:

    refuse  The script does not run, and the task is refused. This is the default.
    skip    The script does not run, and the task continues as if the host were down.
            It is refused if that applies to most hosts.
    warn    The script runs, and a warning names the real cluster.
"""

from collections.abc import Callable, Iterable
from dataclasses import dataclass, field, replace
from typing import Literal

from etcdops import host_scripts
from etcdops.config.settings import Config
from etcdops.errors import OpsError, OtherCluster, Refused
from etcdops.remote.ssh.command_result import CommandResult

Policy = Literal["refuse", "skip", "warn"]
MARKER = "etcdops-other-cluster"  # printed by check-cluster.sh


@dataclass
class ClusterCheck:
    """The check for all hosts of one run."""

    config: Config
    policy: Policy
    warn: Callable[[str], None]
    # For each other cluster, the first warning about it.
    _warnings: dict[str, str] = field(default_factory=dict)

    def guard(self, script: str, *, is_relayed: bool) -> str:
        """Return ``script`` with the check in front of it."""
        if is_relayed and self.policy == "warn":
            return script  # the check's line would corrupt the relayed output
        check = host_scripts.CHECK_CLUSTER.with_variables(
            EXPECTED_CLUSTER=self.config.cluster.name, ON_OTHER_CLUSTER=self.policy
        )
        return check.then(script).text

    def evaluate(self, host: str, result: CommandResult) -> CommandResult:
        """Return the guarded script's own result, or raise ``OtherCluster``."""
        if not result.stdout.startswith(f"{MARKER}\t"):
            return result
        cluster, _, stdout = result.stdout.removeprefix(f"{MARKER}\t").partition("\n")
        if self.policy != "warn":
            raise OtherCluster(cluster, host)
        warning = (
            f"{host} is a member of cluster {cluster}, not {self.config.cluster.name};"
            f" {OtherCluster.HINT}"
        )
        # Hosts respond in parallel, and setdefault is atomic.
        if self._warnings.setdefault(cluster, warning) is warning:
            self.warn(warning)
        return replace(result, stdout=stdout)

    def refuse(self, errors: Iterable[OpsError]) -> None:
        """Raise ``Refused`` if the hosts' ``errors`` must stop the task."""
        refusals = [error for error in errors if isinstance(error, OtherCluster)]
        tolerated = len(self.config.members) // 2 if self.policy == "skip" else 0
        if len(refusals) > tolerated:
            raise Refused("nothing was changed", reasons=refusals, kind="summary")
