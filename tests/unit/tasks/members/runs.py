"""A run whose configuration has the given members."""

from pathlib import Path
from typing import Any

from etcdops.config.settings import Config
from etcdops.remote.runs.run import Run
from tests.support.builders.cluster_state import NAMES, config


def run_of(*members: Any) -> Run:
    run = Run(Path("config.yaml"))
    made: Config = config(members=members or (*NAMES, "etcd04"), tls=False)
    run.config = made
    return run
