"""Tasks for etcdops developers: `inv test` and `inv dev.*`.

tasks.py loads this package under a name other than ``dev``, so its modules must use
relative imports.
"""

from __future__ import annotations

from etcdops.cli.task import Run, exit_on_failure, task


@task(
    words=True,
    help={
        "tier": (
            "lint, unit, ssh, stores, cli, guide, infra, lab, slow, chaos, vagrant,"
            " selinux or arm64"
        ),
        "part": "One part of the slow tests: 2/18, or commit (the commit chooses)",
    },
)
def test(run: Run, tier: str = "", part: str = "") -> None:
    """Run the tests of etcdops (for developers).

        inv test --tier=unit -- -x -k backup

    Without a flag, the quick tests run. It installs what they need, and says which of
    them cannot run on this machine. The words after -- are given to pytest.
    """
    from .testing import test

    exit_on_failure(test(run, tier, part))


@task(help={"upgrade": "Use the newest versions that pyproject.toml allows."})
def lock(run: Run, upgrade: bool = False) -> None:
    """Write the lock files from pyproject.toml (needs uv).

        inv dev.lock --upgrade

    Without the flag, the locked versions stay if pyproject.toml allows them. With it,
    the Python of dev.bundle is upgraded, too. If a step fails, no file is changed.
    """
    from .tools import lock

    lock(run, upgrade)


@task(help={"arch": "x86_64 or aarch64 [this machine's]"})
def bundle_(run: Run, arch: str = "") -> None:
    """Build the single-file executable (needs binutils).

        inv dev.bundle

    Writes dist/etcdops-linux-ARCH and its SHA-256. The file contains Python and all
    extras at their locked versions, the manual and the licenses.
    """
    from .bundle.build import build

    build(run, arch)


@task(
    help={
        "what": "deploy, backup, file, past, plan or follow [deploy]",
        "rounds": "How often each is measured [5]",
        "size": "MiB of the database, for --what=backup [300]",
    }
)
def bench(run: Run, what: str = "deploy", rounds: int = 5, size: int = 0) -> None:
    """Compare the speed with shell scripts, in a new lab.

        inv dev.bench --what=backup

    deploy: deploy and health, with 3 and with 9 hosts, compared with parallel ssh
    scripts. backup: the time and the bytes of backup and restore, also on a slow
    link, compared with etcdctl, scp and etcdutl.
    """
    from .tools import bench

    bench(run, what, rounds, size)


@task(
    help={
        "only": "Only the functions whose names begin so, such as planner._point",
        "again": "Leave out the mutants that earlier runs have caught",
    }
)
def mutants(run: Run, only: str = "", again: bool = False) -> None:
    """Plant small bugs, and see whether the tests notice.

        inv dev.mutants --again

    mutmut changes the planner, retention and the formats of the WAL archive. Each
    mutant that survives needs a test, or a reason in tests/mutants/survivors.toml.
    """
    from .tools import mutants

    mutants(run, only, again)


@task(
    words=True,
    help={
        "update": "Enter them in the tables, and run the tests of upgrades with them"
    },
)
def releases_(run: Run, update: bool = False) -> None:
    """Say what changes with new releases of etcd (needs Go).

        inv dev.releases

    Compares flags, defaults, metrics and messages of the newest releases with
    those that etcdops knows, and adds the official SHA-256 sums that are missing.
    With --update, the words after -- are given to pytest.
    """
    from .releases import review

    review(run, update=update)


@task()
def format_(run: Run) -> None:
    """Format the code and sort its imports.

        inv dev.format

    The rules for ruff are in pyproject.toml.
    """
    from .tools import format_

    format_(run)


@task()
def pictures_(run: Run) -> None:
    """Draw the pictures of the docs, in a new lab.

        inv dev.pictures

    Runs deploy, status, a dry run and a refusal on new hosts, and writes
    docs/images/*.svg from what they print.
    """
    from .pictures import draw_all

    draw_all(run)
