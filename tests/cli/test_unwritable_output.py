"""A task that makes changes completes even if its output becomes unwritable."""

import json
import os
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

ROOT = Path(__file__).resolve().parents[2]

# A task that counts as making changes, because it takes the lock, and uses every kind
# of output.
PROGRAM = """
import sys
from etcdops.cli.tasks import ns
from etcdops.cli.program import main
from etcdops.errors import Refused
from etcdops.cli.task import task

@task("yes")
def changes(run):
    run.ui.step("Begin")
    print("begun", file=open(3, "w"), flush=True)
    sys.stdin.readline()
    for _ in range(2):
        with run.ui.transfer("send to") as progress:
            progress("etcd01", 1, 1)
            run.ui.line("a detail")
        run.ui.result("a result")
        run.ui.table(["member"], [["etcd01"]])
    raise Refused("the true end", kind="unhealthy")

ns.add_task(changes)
main()
"""


@pytest.fixture(
    params=[
        "its reader goes",
        "its terminal goes",
        pytest.param("the disk is full", marks=pytest.mark.linux),
        "closed from the beginning",
    ]
)
def output(request: pytest.FixtureRequest) -> Iterator[tuple[int | None, int | None]]:
    """The write and read descriptors for stdout and stderr combined, as with 2>&1.

    Either is None if the case does not have it.
    """
    match request.param:
        case "its reader goes":
            read, write = os.pipe()
        case "its terminal goes":
            read, write = os.openpty()
        case "the disk is full":
            read, write = None, os.open("/dev/full", os.O_WRONLY)
        case _:
            read = write = None
    yield write, read


def run(
    directory: Path, environment: dict[str, str], write: int | None, read: int | None
) -> int:
    """Run the task, close the reader once it has started, and return the exit code."""
    told, tell = os.pipe()
    shell = (
        f"exec 3>&{tell}; " + ("exec >&- 2>&-; " if write is None else "") + 'exec "$@"'
    )
    process = subprocess.Popen(
        ["bash", "-c", shell, "bash", sys.executable, "-c", PROGRAM, "changes"],
        cwd=ROOT,
        env={
            **environment,
            "ETCDOPS_CONFIG": str(directory / "config.yaml"),
            "TERM": "xterm",
            "PYTHONPATH": str(ROOT),
        },
        stdin=subprocess.PIPE,
        stdout=write,
        stderr=write,
        pass_fds=[tell],
        start_new_session=True,
    )
    for descriptor in (tell, write):
        if descriptor is not None:
            os.close(descriptor)
    try:
        with open(told, "rb") as begun:
            assert begun.readline() == b"begun\n"
        if read is not None:
            # On a busy machine, the spinner appears before the first step.
            with open(read, "rb") as reader:
                assert b"Begin" in reader.readline()
        process.communicate(b"\n", timeout=30)
        return process.returncode
    finally:
        process.kill()
        process.wait()


def test_task_completes_when_its_output_is_unwritable(
    output: tuple[int | None, int | None], tmp_path: Path, environment: dict[str, str]
) -> None:
    assert run(tmp_path, environment, *output) == 3
    (path,) = (tmp_path / ".etcdops" / "runs").iterdir()
    events: list[dict[str, Any]] = [
        json.loads(line) for line in path.read_text().splitlines()
    ]
    said = [event["text"] for event in events if event["event"] == "said"]
    assert said == ["==> Begin", *(2 * ["    a detail", "a result"])]
    assert (events[-1]["event"], events[-1]["code"]) == ("end", 3)
