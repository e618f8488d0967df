"""Tasks for etcdops developers: `inv test` and `inv dev.*`.

tasks.py loads this package under a name other than ``dev``, so its modules must use
relative imports.
"""

from etcdops.cli.task import Run, exit_on_failure, task


@task(
    lock=False,
    words=True,
    help={
        "tier": (
            "lint, unit, ssh, stores, cli, exhaustive, guide, infra, lab, slow, chaos,"
            " vagrant, selinux, arm64 or audit"
        ),
        "part": (
            "One part of the slow tests: 2/64, or commit (derived from the commit ID)"
        ),
        "journal": "Record results in this file outside the clone, and resume from it",
        "retry": "For CI: accept a few failed tests if each then passes on its own",
        "coverage": "Measure branch coverage, and add it to that of earlier runs",
        "python": "Run the unit and CLI tests with this Python version, such as 3.15",
        "gate": "Run .ci/run and the slow tests that a release's commit must pass",
    },
)
def test(
    run: Run,
    tier: str = "",
    part: str = "",
    journal: str = "",
    retry: bool = False,
    coverage: bool = False,
    python: str = "",
    gate: bool = False,
) -> None:
    """Run the etcdops test suite (for developers).

        inv test --tier=unit -- -x -k backup

    Without flags, runs the quick tests. It installs their prerequisites and
    reports any tests that cannot run on this machine. Arguments after -- go to
    pytest.
    """
    from .testing import test

    code = test(
        run,
        tier,
        part,
        journal=journal,
        retry=retry,
        coverage=coverage,
        python=python,
        gate=gate,
    )
    exit_on_failure(code)


@task(
    lock=False, help={"upgrade": "Use the newest versions that pyproject.toml allows."}
)
def lock(run: Run, upgrade: bool = False) -> None:
    """Write the lock files from pyproject.toml (needs uv).

        inv dev.lock --upgrade

    Without --upgrade, locked versions are kept if pyproject.toml allows them.
    With it, the Python in dev.bundle is upgraded too. If a step fails, no file
    changes.
    """
    from .tools import lock

    lock(run, upgrade)


@task(lock=False, help={"arch": "x86_64 or aarch64 (default: this machine's)"})
def bundle_(run: Run, arch: str = "") -> None:
    """Build the single-file executable (needs binutils).

        inv dev.bundle

    Writes dist/etcdops-linux-ARCH and its SHA-256. The file contains Python and
    all extras at their locked versions, the manual and the licenses.
    """
    from .bundle.build import build

    build(run, arch)


@task(
    lock=False,
    help={
        "what": "deploy (default), backup, file, past, plan, follow, latency or pauses",
        "rounds": "Number of times to repeat each measurement (default: 5)",
        "size": "Database size in MiB, for --what=backup (default: 300)",
    },
)
def bench(run: Run, what: str = "deploy", rounds: int = 5, size: int = 0) -> None:
    """Benchmark etcdops against shell scripts in a new lab.

        inv dev.bench --what=backup

    deploy compares deploy and health with parallel ssh scripts, on 3 and 9 hosts.
    backup compares the time and traffic of backup and restore with etcdctl, scp
    and etcdutl, including on a slow link.
    """
    from .tools import bench

    bench(run, what, rounds, size)


@task(
    lock=False,
    help={
        "area": "Only this area, named after its file in tests/mutants/areas",
        "only": "Only functions whose names start with this, such as planner._point",
        "again": "Skip the mutants that earlier runs caught",
    },
)
def mutants(run: Run, only: str = "", again: bool = False, area: str = "") -> None:
    """Run mutation tests to find gaps in the test suite.

        inv dev.mutants --again

    mutmut mutates the code that decides to delete, overwrite, revoke or trust.
    Each surviving mutant needs a test, or a reason in tests/mutants/areas.
    """
    from .tools import mutants

    mutants(run, area, only, again)


@task(
    lock=False,
    words=True,
    help={"update": "Add the new releases to the tables, and run the upgrade tests"},
)
def releases_(run: Run, update: bool = False) -> None:
    """Show what changes in new etcd releases (needs Go).

        inv dev.releases

    Compares the flags, defaults, metrics and messages of the latest releases with
    those that etcdops knows, and adds any missing official SHA-256 sums. With
    --update, arguments after -- go to pytest.
    """
    from .releases import review

    review(run, update=update)


@task(lock=False)
def docs(run: Run) -> None:
    """Build the manual as a static site with search.

        inv dev.docs

    Writes dist/site, and fails on any broken link or anchor.
    """
    from .manual_site import docs

    docs(run)


@task(lock=False)
def format_(run: Run) -> None:
    """Format the code and sort its imports.

        inv dev.format

    The rules for ruff are in pyproject.toml. Also regenerates docs/tasks.md from
    the tasks' help.
    """
    from . import task_reference
    from .tools import format_

    task_reference.PAGE.write_text(task_reference.page())
    format_(run)


@task(lock=False)
def pictures_(run: Run) -> None:
    """Regenerate the manual's images in a new lab.

        inv dev.pictures

    Runs deploy, status, a dry run and a refusal on new hosts, and writes their
    output to docs/images/*.svg.
    """
    from .pictures import draw_all

    draw_all(run)
