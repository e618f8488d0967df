"""Refusal kinds, which tests on real hosts assert instead of message text."""

import ast
import json
import re
from collections.abc import Iterator
from pathlib import Path

import pytest

from etcdops.errors import HostError, HostsFailed, Refused, refusal_kinds
from etcdops.paths import ROOT
from etcdops.remote.runs.record import records_dir
from etcdops.remote.runs.run import Run
from etcdops.tasks.status import history

PINNED = Path(__file__).with_name("refusal_kinds.txt").read_text().split()
MAKE_REFUSALS = {
    "Refused",
    "PlanRefused",
    "TimelineNotChosen",
    "Locked",
    "WrongRuntime",
    "refused",
    "__init__",  # of a subclass
}
TWO_REASONS = Refused(
    "nothing was changed",
    reasons=[
        Refused("port 2379 is taken", host="etcd02", kind="port-taken"),
        Refused("port 2380 is taken", host="etcd02", kind="port-taken"),
        Refused("port 2380 is taken", host="etcd03", kind="port-taken"),
        Refused("etcd 3.5.1 loses data", kind="bad-release"),
    ],
    kind="summary",
)
THEIR_KINDS = {"port-taken": ["etcd02", "etcd03"], "bad-release": []}


def kinds_in(path: Path) -> Iterator[str]:
    """Yield the literal refusal kinds in a source file."""
    text = path.read_text()
    if "kind=" not in text:
        return
    for call in ast.walk(ast.parse(text)):
        if not isinstance(call, ast.Call):
            continue
        name = getattr(call.func, "id", None) or getattr(call.func, "attr", None)
        if name in MAKE_REFUSALS:
            for keyword in call.keywords:
                if keyword.arg == "kind" and isinstance(keyword.value, ast.Constant):
                    yield str(keyword.value.value)


def test_kinds_in_the_code_match_the_pinned_list() -> None:
    """Add new kinds to refusal_kinds.txt.

    Before renaming or removing a kind, search the tests on real hosts for it.
    """
    files = (ROOT / "etcdops").rglob("*.py")
    assert {kind for path in files for kind in kinds_in(path)} == set(PINNED), (
        "add a new kind to tests/unit/refusal_kinds.txt; never rename one"
    )


def test_kinds_are_short_and_listed_once_in_order() -> None:
    assert sorted(set(PINNED)) == PINNED, (
        "keep tests/unit/refusal_kinds.txt sorted, with short and unique names"
    )
    assert [
        kind for kind in PINNED if not re.fullmatch(r"[a-z0-9-]{3,28}", kind)
    ] == [], "keep tests/unit/refusal_kinds.txt sorted, with short and unique names"


def test_a_summary_has_the_kinds_of_its_reasons() -> None:
    assert refusal_kinds(TWO_REASONS) == THEIR_KINDS


def test_refusal_kinds_are_found_among_host_failures() -> None:
    away = HostError("no answer", host="etcd01")
    assert refusal_kinds(away) == {}
    assert refusal_kinds(HostsFailed([away, TWO_REASONS])) == THEIR_KINDS


def test_kinds_are_recorded_but_not_shown_by_history(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    run = Run(tmp_path / "config.yaml")
    with pytest.raises(Refused), run.locked_operation("deploy"):
        run.record_plan([])
        raise TWO_REASONS
    (record,) = records_dir(run.path).glob("*.jsonl")
    assert json.loads(record.read_text().splitlines()[-1])["refused"] == THEIR_KINDS
    for as_json in (False, True):
        history.history(Run(run.path, json=as_json), record.stem, 1, calls=False)
        shown = capsys.readouterr().out
        assert "port 2380 is taken" in shown
        assert "port-taken" not in shown
