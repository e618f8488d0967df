"""Output of the lab tasks, and the kernel limit that the lab raises."""

import json
import os
from collections.abc import Callable
from pathlib import Path
from types import SimpleNamespace

import pytest

from etcdops import paths
from etcdops.errors import Refused
from etcdops.remote.runs.run import Run
from etcdops.tasks.lab import lab_tasks
from etcdops.tasks.lab.containers import Podman
from etcdops.tasks.lab.host_kind import KINDS
from etcdops.tasks.lab.nspawn import raise_inotify_limit
from tests.support.builders.cluster_state import config

Act = Callable[[Run, str], None]
HOST = SimpleNamespace(
    name="etcd01",
    address="192.0.2.1",
    power="on",
    release="trixie",
    kind="plain",
    is_forwarded=False,
)


class Lab:
    """A fake lab that has no hosts and records the calls to it."""

    engine = Podman()

    def __init__(self) -> None:
        self.done: list[tuple[str, ...]] = []

    def __getattr__(self, name: str) -> Callable[..., None]:
        return lambda *words: self.done.append((name, *words))

    def status(self) -> list[object]:
        return []


@pytest.fixture
def lab(monkeypatch: pytest.MonkeyPatch) -> Lab:
    lab = Lab()
    monkeypatch.setattr(lab_tasks, "open_lab", lambda run, engine="": lab)
    return lab


@pytest.mark.parametrize(
    ("act", "says"),
    [
        (lab_tasks.off, "etcd02 is off; to start it again: inv lab.on etcd02"),
        (lab_tasks.on, "etcd02 is on and responding"),
        (
            lab_tasks.cut,
            (
                "etcd02 is running but disconnected from the network; to reconnect it:"
                " inv lab.heal etcd02"
            ),
        ),
        (lab_tasks.heal, "etcd02 is connected to the network again"),
    ],
)
def test_power_and_network_tasks_report_the_new_state(
    lab: Lab, act: Act, says: str, capsys: pytest.CaptureFixture[str]
) -> None:
    act(Run(Path("config.yaml")), "etcd02")
    assert capsys.readouterr() == (f"{says}\n", "")
    assert lab.done == [(act.__name__, "etcd02")]


@pytest.mark.parametrize(
    "act",
    [
        lambda run: lab_tasks.up(run, 3, "", plain=False),
        lab_tasks.down,
        lab_tasks.status,
        lab_tasks.demo,
        *(
            lambda run, act=act: act(run, "etcd02")
            for act in (lab_tasks.off, lab_tasks.on, lab_tasks.cut, lab_tasks.heal)
        ),
    ],
)
def test_each_task_refuses_a_lab_created_by_root(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path, act: Callable[[Run], None]
) -> None:
    monkeypatch.setattr(paths, "LAB", tmp_path)
    monkeypatch.setattr(os, "access", lambda path, mode: False)
    # If the refusal were missing, a real engine would modify this machine.
    monkeypatch.setattr(lab_tasks, "choose_engine", None)
    with pytest.raises(Refused, match="belongs to another user") as caught:
        act(Run(Path("config.yaml")))
    assert "sudo" in caught.value.hint


@pytest.mark.parametrize("as_json", [False, True])
def test_status_reports_a_lab_without_hosts(
    lab: Lab, as_json: bool, capsys: pytest.CaptureFixture[str]
) -> None:
    lab_tasks.status(Run(Path("config.yaml"), json=as_json))
    out = capsys.readouterr().out
    assert (
        (json.loads(out) == [])
        if as_json
        else (out == "the lab is down: there are no hosts; inv lab.up\n")
    )


def test_down_deletes_the_hosts_and_reports_what_is_kept(
    lab: Lab, capsys: pytest.CaptureFixture[str]
) -> None:
    lab_tasks.down(Run(Path("config.yaml")))
    assert lab.done == [("down",)]
    assert (
        capsys.readouterr().out
        == "deleted the hosts; the image and the lab/ directory are kept\n"
    )


def test_demo_refuses_another_projects_lab(lab: Lab) -> None:
    lab.other_owner = Path("/there/lab")  # type: ignore[attr-defined]
    with pytest.raises(
        Refused,
        match="the lab on this machine, and the cluster on it, belong to /there/lab",
    ) as caught:
        lab_tasks.demo(Run(Path("config.yaml")))
    assert "inv lab.down" in caught.value.hint
    assert lab.done == []


@pytest.mark.parametrize(
    ("releases", "given"),
    [
        ("", []),
        ("trixie", ["trixie"]),
        ("bullseye, bookworm,trixie", ["bullseye", "bookworm", "trixie"]),
    ],
)
def test_releases_are_split_at_commas(
    lab: Lab,
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
    releases: str,
    given: list[str],
) -> None:
    monkeypatch.setattr(lab_tasks, "_write_config", lambda run, machines: None)
    monkeypatch.setattr(
        lab_tasks, "load_config", lambda path: config(members=["etcd02"])
    )
    monkeypatch.setattr(
        Lab,
        "up",
        lambda lab, *words: lab.done.append(words) or [HOST],
        raising=False,
    )
    lab_tasks.up(Run(Path("config.yaml")), 2, releases)
    assert lab.done == [(2, given, KINDS)]
    said = capsys.readouterr().out
    assert "to log in to etcd01: " in said
    assert "config.yaml add-member etcd01 --address=192.0.2.1\n" in said


@pytest.mark.parametrize(
    ("allowed", "then"), [("128", "2048"), ("2048", "2048"), ("8192", "8192")]
)
def test_inotify_limit_is_never_lowered(
    tmp_path: Path, allowed: str, then: str
) -> None:
    path = tmp_path / "max_user_instances"
    path.write_text(f"{allowed}\n")
    raise_inotify_limit(path)
    assert path.read_text().strip() == then


def test_unwritable_inotify_limit_is_ignored(tmp_path: Path) -> None:
    raise_inotify_limit(tmp_path / "not there")
