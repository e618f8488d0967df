"""The pytest plugin through which the verify task sets up its pytest process."""

import json
import os
from pathlib import Path

import pytest

from etcdops.cli.config_path import config_path
from etcdops.tasks.doctor.start_verify import PASSWORD_PIPE
from etcdops.verify import fixtures

CHECKS = Path(__file__).parent


def pytest_load_initial_conftests(early_config: pytest.Config, args: list[str]) -> None:
    """Run the built-in checks unless the user has named other tests.

    Also keep pytest from loading a conftest.py from a parent directory, such as /tmp.
    """
    options = early_config.known_args_namespace
    named = [Path(word.partition("::")[0]).absolute() for word in options.file_or_dir]
    directories = [
        os.path.normpath(path if path.is_dir() else path.parent)
        for path in named
        if os.path.lexists(path)
    ]
    if not directories:
        args.append(str(CHECKS))
        options.file_or_dir = [str(CHECKS)]
        options.confcutdir = str(CHECKS)
        return
    top = Path(os.path.commonpath(directories))
    project = config_path(None).parent.resolve()
    options.confcutdir = str(project if top.is_relative_to(project) else top)


def pytest_configure(config: pytest.Config) -> None:
    fixtures.register(config)
    # Subprocesses, such as pytest-xdist's workers, do not inherit the pipe.
    if descriptor := os.environ.pop(PASSWORD_PIPE, ""):
        with os.fdopen(int(descriptor)) as pipe:
            config.stash[fixtures.RUN].fleet.password.by_user.update(json.load(pipe))
