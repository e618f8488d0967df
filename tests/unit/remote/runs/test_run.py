"""Tests for ``Run``: error hints, confirmation prompts and configuration changes."""

from pathlib import Path
from types import SimpleNamespace
from typing import Any, cast
from unittest.mock import Mock

import pytest

from etcdops import paths, program_name
from etcdops.errors import (
    HostError,
    HostsFailed,
    LockLost,
    OpsError,
    Refused,
    Unreachable,
    extend_error,
)
from etcdops.remote.runs.run import Run, password_prompt
from tests.support.builders.cluster_state import (
    NAMES,
    config,
    cut_short,
    serving,
    three,
)
from tests.support.fakes.fleet import PresetFleet

HERE = Path("/etc/cluster.yaml")
CONFIG = (
    "cluster: {name: c, version: 3.6.14}\nmembers: [{name: etcd01, address:"
    " 192.0.2.11}]\n"
)
LAB = paths.LAB / "config.yaml"


def run_of(path: Path, **known: Any) -> Run:
    """Return a run with a preset configuration, so that ``path`` is not read."""
    run = Run(path, **known)
    run.config = config()
    return run


AWAY = [Unreachable("no answer within 10 s", host=name) for name in NAMES]
DOWN = ", and the lab seems to be down: `inv lab.up`"


@pytest.mark.parametrize(
    ("path", "error", "hint"),
    [
        (HERE, HostsFailed(AWAY), f"the addresses are in {HERE}"),
        (HERE, HostsFailed(AWAY[:1]), f"the addresses are in {HERE}"),
        (
            HERE,
            HostsFailed([HostError("disk full", host="etcd01"), AWAY[1]]),
            f"the addresses are in {HERE}",
        ),
        (LAB, HostsFailed(AWAY), f"the addresses are in {LAB}{DOWN}"),
        (LAB, HostsFailed(AWAY[:2]), f"the addresses are in {LAB}"),
        (HERE, HostsFailed([HostError("disk full", host="etcd01")]), ""),
        (HERE, HostsFailed(AWAY, hint="inv status"), "inv status"),
        (HERE, OpsError("no archive"), ""),
    ],
    ids=[
        "all",
        "one",
        "one of two",
        "all of the lab",
        "two of the lab",
        "none",
        "said already",
        "no host",
    ],
)
def test_explain_unreachable_names_the_configuration(
    path: Path, error: OpsError, hint: str
) -> None:
    explained = run_of(path).explain_unreachable(error)
    assert (type(explained), explained.exit_code, explained.hint) == (
        type(error),
        error.exit_code,
        hint,
    )
    assert getattr(explained, "errors", ()) == getattr(error, "errors", ())


def test_extend_error_keeps_the_exit_code() -> None:
    for error in (LockLost("stopped"), HostsFailed(AWAY), OpsError("no archive")):
        assert (
            extend_error(error, "some keys are back", hint="inv status").exit_code
            == error.exit_code
        )


class Stdin:
    def __init__(self, terminal: bool) -> None:
        self._terminal = terminal

    def isatty(self) -> bool:
        return self._terminal


@pytest.mark.parametrize("answer", ["yes", " YES ", "y"])
def test_confirm_accepts_yes(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str], answer: str
) -> None:
    monkeypatch.setattr("sys.stdin", Stdin(True))
    monkeypatch.setattr("builtins.input", lambda: answer)
    run_of(HERE).confirm("etcd stops on etcd01")
    # The prompt must not appear on standard output.
    assert tuple(capsys.readouterr()) == (
        "",
        "etcd stops on etcd01. Continue? [yes/no] ",
    )


def test_prompt_names_the_program_as_it_was_typed(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setattr(program_name, "NAME", "./inv")
    monkeypatch.setattr("sys.stdin", Stdin(True))
    monkeypatch.setattr("builtins.input", lambda: "yes")
    run_of(HERE).confirm("etcd is down until inv start")
    assert (
        capsys.readouterr().err == "etcd is down until ./inv start. Continue? [yes/no] "
    )


def test_prompt_escapes_control_characters_from_hosts(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setattr("sys.stdin", Stdin(True))
    monkeypatch.setattr("builtins.input", lambda: "yes")
    run_of(HERE).confirm("Patroni 1.0\x1b[2J restarts")
    assert (
        capsys.readouterr().err == "Patroni 1.0\\x1b[2J restarts. Continue? [yes/no] "
    )


@pytest.mark.parametrize("answer", ["", "ye", "no", "yesno"])
def test_confirm_refuses_any_other_answer(
    monkeypatch: pytest.MonkeyPatch, answer: str
) -> None:
    monkeypatch.setattr("sys.stdin", Stdin(True))
    monkeypatch.setattr("builtins.input", lambda: answer)
    with pytest.raises(Refused, match="not confirmed; nothing was changed"):
        run_of(HERE).confirm("etcd stops on etcd01")


def test_confirm_refuses_ctrl_d(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    def ended() -> str:
        raise EOFError

    monkeypatch.setattr("sys.stdin", Stdin(True))
    monkeypatch.setattr("builtins.input", ended)
    with pytest.raises(Refused, match="not confirmed; nothing was changed"):
        run_of(HERE).confirm("etcd stops on etcd01")
    assert capsys.readouterr().err.endswith("\n")


def test_confirm_without_a_terminal_needs_yes_flag(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr("sys.stdin", Stdin(False))
    with pytest.raises(Refused, match="there is no terminal: etcd stops on etcd01"):
        run_of(HERE).confirm("etcd stops on etcd01")
    run_of(HERE, yes=True).confirm("etcd stops on etcd01")
    run_of(HERE, dry_run=True).confirm("etcd stops on etcd01")


def test_confirmation_is_refused_if_hosts_or_config_changed(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    before, now = three(cut_short), three(cut_short)
    path = tmp_path / "config.yaml"
    path.write_text(CONFIG)
    run = Run(path)
    assert run.config.names == ["etcd01"]
    run._fleet = PresetFleet(now)
    monkeypatch.setattr("sys.stdin", Stdin(True))
    monkeypatch.setattr("builtins.input", lambda: "yes")
    run.confirm("All data is replaced", before)
    now |= three(serving)
    run.confirm("etcd stops on etcd01")
    with pytest.raises(
        Refused,
        match=(
            "the hosts have changed since you were asked: etcd01 is now serving;"
            " etcd02 is now serving"
        ),
    ):
        run.confirm("All data is replaced", before)
    path.write_text(CONFIG.replace("192.0.2.11", "192.0.2.12"))
    with pytest.raises(Refused, match=r"config.yaml has changed since you were asked"):
        run.confirm("etcd stops on etcd01")
    run.reload_config()  # as after a change by the run itself
    run.confirm("etcd stops on etcd01")


def test_reconnect_does_not_reread_an_edited_configuration(tmp_path: Path) -> None:
    """An undo after Ctrl-C must not fail because someone is editing the file."""
    path = tmp_path / "config.yaml"
    path.write_text(CONFIG)
    run = Run(path)
    lock = SimpleNamespace(taken=False)
    run.operation = cast(
        Any,
        SimpleNamespace(
            lock=lock,
            has_named_cluster=True,
            take_lock=lambda *_: setattr(lock, "taken", True),
        ),
    )
    run.fleet.close()
    path.write_text("cluster: {name")
    run.reconnect()
    assert not run.fleet.closed


@pytest.mark.parametrize("is_elsewhere", [False, True])
def test_only_the_first_heading_names_the_cluster(
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
    is_elsewhere: bool,
) -> None:
    path = tmp_path / "config.yaml"
    path.write_text(CONFIG)
    monkeypatch.chdir("/" if is_elsewhere else tmp_path)
    run = Run(path)
    with run.locked_operation("deploy"):
        run.announce_inspection()
        run.only(run.names).announce_inspection()
    first, second = capsys.readouterr().err.splitlines()
    where = f" ({path})" if is_elsewhere else ""
    assert first == f"{second} of cluster {run.cluster_name}{where}"


def test_ctrl_d_at_the_password_prompt_gives_an_empty_password(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr("sys.stdin", Stdin(True))
    monkeypatch.setattr("etcdops.remote.runs.run.getpass", Mock(side_effect=EOFError))
    ask = password_prompt()
    assert ask
    assert ask("[sudo] password for me: ") == ""


@pytest.mark.parametrize("changed", [True, False])
def test_run_stops_if_config_changed_while_waiting_for_the_lock(
    tmp_path: Path, changed: bool
) -> None:
    """The run that held the lock may have changed the file."""
    path = tmp_path / "config.yaml"
    path.write_text(CONFIG)
    run = Run(path)

    def take(fleet: object, names: object) -> None:
        if changed:
            path.write_text(path.read_text().replace("3.6.14", "3.6.16"))

    run.operation = cast(
        Any,
        SimpleNamespace(
            lock=SimpleNamespace(taken=False), has_named_cluster=True, take_lock=take
        ),
    )
    if changed:
        with pytest.raises(
            Refused, match=r"^config\.yaml was changed while this run waited"
        ):
            run.fleet.try_all(len)
    else:
        assert run.fleet


def test_start_timeout_defaults_to_the_command_timeout() -> None:
    run = run_of(HERE)
    assert run.timeout == 120
    run.config = run.config.model_copy(
        update={"ssh": run.config.ssh.model_copy(update={"command_timeout": 30.0})}
    )
    assert run.timeout == 30  # for configs that predate cluster.start_timeout
    cluster = run.config.cluster.model_copy(update={"start_timeout": 900.0})
    run.config = run.config.model_copy(update={"cluster": cluster})
    assert run.timeout == 900
