"""A builder for the real ``Run``, so that no test has to imitate one."""

from pathlib import Path
from typing import Any

from etcdops.config.settings import Config
from etcdops.remote.runs.run import Run
from tests.support.builders import cluster_state


def build_run(
    *,
    config: Config | None = None,
    fleet: Any = None,
    timeout: float | None = None,
    **overrides: Any,
) -> Run:
    """Return a run on the cluster from cluster_state.py, without a config.yaml.

    Args:
        fleet: Takes the place of the hosts; see fakes/fleet.py.
        timeout: How long to wait for etcd, which may be 0.
        overrides: Fields to set, or methods to replace. ``Run`` must have each of them.
    """
    config = config or cluster_state.config()
    if timeout is not None:
        ssh = config.ssh.model_copy(update={"command_timeout": timeout})
        config = config.model_copy(update={"ssh": ssh})
    run = Run(Path("config.yaml"), _fleet=fleet)
    run.config = config
    for name, value in overrides.items():
        assert name in dir(run), f"Run has no attribute {name}"
        setattr(run, name, value)
    return run
