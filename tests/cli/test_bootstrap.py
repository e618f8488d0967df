"""./inv sets up .venv on the first run, and again whenever it is broken."""

import os
import shutil
import signal
import time
from collections.abc import Callable
from pathlib import Path

import pytest

from tests.support.machine import REAL, SET_UP, UV, Machine

EXTRAS = ("verify", "without-age", "extras")


def test_only_the_first_run_sets_up_the_venv(machine: Machine) -> None:
    words = ["get", "two words", "", 'quo"te', "$HOME *"]
    assert machine.inv(*words) == (0, "|".join(words) + "\n", SET_UP)
    assert len(machine.said("uv venv")) == 1
    install, *extras = machine.said("uv pip")
    assert [command.rpartition("--require-hashes -r ")[2] for command in extras] == [
        f"{machine.root}/requirements/{name}.lock" for name in EXTRAS
    ]
    assert install.endswith(f"--no-deps --require-hashes -r {machine.lock}")
    machine.log.write_text("")
    assert machine.inv(*words) == (0, "|".join(words) + "\n", "")
    assert machine.log.read_text() == ""


@pytest.mark.parametrize("name", EXTRAS)
def test_venv_works_if_one_extra_is_unavailable(machine: Machine, name: str) -> None:
    machine.put("uv", f'case "$*" in *{name}.lock) exit 1 ;; esac{UV}')
    code, out, err = machine.inv("x")
    assert (code, out) == (0, "x\n")
    assert [extra for extra in EXTRAS if f"install requirements/{extra}" in err] == [
        name
    ]
    assert machine.inv("x") == (0, "x\n", "")


def test_inv_works_through_a_symlink(machine: Machine) -> None:
    link = machine.directory / "link"
    link.symlink_to("a project/inv")
    assert machine.inv("x", program=link) == (0, "x\n", SET_UP)


def test_changed_lock_file_recreates_the_venv(machine: Machine) -> None:
    machine.inv()
    (machine.venv / "old").touch()
    machine.lock.write_text("# another\n")
    assert machine.inv("x") == (0, "x\n", SET_UP)
    assert not (machine.venv / "old").exists()


def no_python(machine: Machine) -> None:
    (machine.venv / "bin" / "python").unlink()


def python_is_gone(machine: Machine) -> None:
    """Simulate a Python upgrade that removed the binary that .venv links to."""
    python = machine.venv / "bin" / "python"
    python.unlink()
    python.symlink_to(machine.directory / "python3.10")


def no_command(machine: Machine) -> None:
    (machine.venv / "bin" / "inv").unlink()


def half_done(machine: Machine) -> None:
    (machine.venv / "requirements.lock").unlink()


def empty(machine: Machine) -> None:
    shutil.rmtree(machine.venv)
    machine.venv.mkdir()


def a_file(machine: Machine) -> None:
    shutil.rmtree(machine.venv)
    machine.venv.touch()


def stale_lock(machine: Machine) -> None:
    shutil.rmtree(machine.venv)
    (machine.root / ".venv.lock").write_text("4711\n")


@pytest.mark.parametrize(
    "damage",
    [no_python, python_is_gone, no_command, half_done, empty, a_file, stale_lock],
)
def test_broken_venv_is_recreated(
    machine: Machine, damage: Callable[[Machine], None]
) -> None:
    machine.inv()
    damage(machine)
    assert machine.inv("x") == (0, "x\n", SET_UP)
    assert machine.inv("x") == (0, "x\n", "")


def test_missing_package_is_reinstalled_on_the_next_run(machine: Machine) -> None:
    machine.inv()
    cli = machine.root / "etcdops" / "cli.py"
    code = cli.read_text()
    cli.write_text("import invoke\n")
    status, out, err = machine.inv("x")
    assert (status, out, len(err.splitlines())) == (2, "", 1)
    assert "No module named 'invoke'" in err
    cli.write_text(code)
    assert machine.inv("x") == (0, "x\n", SET_UP)


def test_missing_etcdops_module_does_not_invalidate_the_venv(
    machine: Machine,
) -> None:
    machine.inv()
    (machine.root / "etcdops" / "cli.py").write_text("import etcdops.gone\n")
    status, _, err = machine.inv("x")
    assert status == 1
    assert "Traceback" in err
    assert (machine.venv / "requirements.lock").exists()


def test_failed_setup_is_reported_and_retried(machine: Machine) -> None:
    (machine.state / "fails").touch()
    status, out, err = machine.inv("x")
    assert (status, out) == (2, "")
    assert err.splitlines()[-1].startswith(
        "error: the dependencies could not be installed"
    )
    (machine.state / "fails").unlink()
    assert machine.inv("x") == (0, "x\n", SET_UP)


def test_concurrent_first_runs_set_up_the_venv_once(machine: Machine) -> None:
    (machine.state / "go").unlink()
    first = machine.start("a")
    machine.wait_for("uv pip")
    second = machine.start("b")
    assert second.stderr
    assert second.stderr.readline() == "==> Wait for another ./inv to set up .venv\n"
    (machine.state / "go").touch()
    assert first.communicate(timeout=30) == ("a\n", SET_UP)
    assert second.communicate(timeout=30) == ("b\n", "")
    assert len(machine.said("uv venv")) == 1


@pytest.mark.parametrize("how", [signal.SIGKILL, signal.SIGINT, signal.SIGTERM])
def test_interrupted_setup_is_retried(machine: Machine, how: signal.Signals) -> None:
    (machine.state / "go").unlink()
    first = machine.start("a")
    machine.wait_for("uv pip")
    os.killpg(first.pid, how)
    out, err = first.communicate(timeout=30)
    assert first.returncode != 0
    assert "Traceback" not in err
    assert (out, (machine.venv / "requirements.lock").exists()) == ("", False)
    (machine.state / "go").touch()
    assert machine.inv("x") == (0, "x\n", SET_UP)


def test_second_run_waits_for_an_orphaned_setup(machine: Machine) -> None:
    (machine.state / "go").unlink()
    first = machine.start("a")
    machine.wait_for("uv pip")
    first.kill()
    second = machine.start("b")
    assert second.stderr
    assert second.stderr.readline() == "==> Wait for another ./inv to set up .venv\n"
    (machine.state / "go").touch()
    out, err = second.communicate(timeout=30)
    assert (second.returncode, out) == (0, "b\n")
    assert err in {"", SET_UP}


def test_inv_and_invoke_work_in_an_activated_venv(machine: Machine) -> None:
    machine.inv()
    active = machine.venv / "bin"
    for name in ("inv", "invoke"):
        command = f'{name} get "two words"'
        assert machine.inv("-c", command, program="/bin/sh", path=active) == (
            0,
            "get|two words\n",
            "",
        )


def test_activated_venv_can_be_recreated(machine: Machine) -> None:
    """The python3 that is first on PATH is deleted along with the venv."""
    machine.inv()
    machine.lock.write_text("# another\n")
    assert machine.inv("x", path=machine.venv / "bin") == (0, "x\n", SET_UP)
    assert (machine.venv / "bin" / "python").resolve() == REAL


def test_moved_checkout_needs_no_new_setup(machine: Machine) -> None:
    machine.inv()
    moved = machine.directory / "moved"
    machine.root.rename(moved)
    assert machine.inv("x", program=moved / "inv") == (0, "x\n", "")
    assert machine.inv("x", program=moved / ".venv/bin/inv") == (0, "x\n", "")


def test_ctrl_c_during_imports_prints_no_traceback(machine: Machine) -> None:
    machine.inv()
    (machine.root / "etcdops" / "cli.py").write_text("raise KeyboardInterrupt\n")
    assert machine.inv("x") == (130, "", "")


def test_inv_adds_little_overhead_to_a_current_venv(machine: Machine) -> None:
    machine.inv()

    def best(*words: str | Path) -> float:
        def once() -> float:
            began = time.monotonic()
            assert machine.inv(*map(str, words[1:]), program=words[0])[0] == 0
            return time.monotonic() - began

        return min(once() for _ in range(10))

    own = best(machine.root / "inv", "x") - best(
        machine.venv / "bin" / "python", machine.venv / "bin" / "inv", "x"
    )
    # The limit is below pip's run time, but allows for a fivefold slowdown under load.
    assert own < 0.5
