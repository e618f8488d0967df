"""The restore state that etcd-status.sh reports for a host."""

import pytest

from etcdops.formats.etcd.restore_state import RestoreState
from etcdops.formats.etcd.why_down import ServiceFacts, find_cause
from etcdops.remote.hosts.facts import parse_member_view
from etcdops.remote.hosts.script_report import Report
from etcdops.tasks.status import verdict
from tests.support.builders.cluster_state import view


def parse(*facts: str) -> RestoreState:
    lines = ["\t".join(["restore", *fact.split()]) for fact in facts]
    return parse_member_view(Report("\n".join(lines))).restore


def test_no_output_means_no_restores() -> None:
    assert parse() == RestoreState()
    assert RestoreState().unfinished == ""


def test_every_kind_of_restore_line_is_parsed() -> None:
    state = parse(
        "swapped A", "sealed B", "blocks recover", "set_aside C", "set_aside D"
    )
    assert state == RestoreState(("A",), ("B",), ("C", "D"), blocked_by="recover")


@pytest.mark.parametrize(
    ("facts", "unfinished"),
    [
        (["swapped A"], "A"),
        (["blocks A"], "A"),
        (["swapped A", "sealed A"], "A"),
        (["sealed A"], "A"),  # data set aside, directory not yet deleted
        (["swapped A", "blocks A"], "A"),
        (["swapped A", "blocks recover"], "A"),
        (["set_aside B"], ""),
    ],
)
def test_restore_is_unfinished_once_it_has_changed_something(
    facts: list[str], unfinished: str
) -> None:
    assert parse(*facts).unfinished == unfinished


@pytest.mark.parametrize(
    ("service", "cause"),
    [
        (ServiceFacts(), "a restore was interrupted"),
        (
            ServiceFacts(manager="kubeadm", pods_stopped=True),
            "a restore was interrupted",
        ),
        (ServiceFacts(manager="kubeadm"), "etcd (run by kubeadm)"),
    ],
)
def test_restore_is_the_cause_unless_pods_were_restarted(
    service: ServiceFacts, cause: str
) -> None:
    assert find_cause(service, parse("swapped A")).message.startswith(cause)


@pytest.mark.parametrize(
    ("fact", "said"),
    [
        ("blocks recover", "recover was interrupted; continue with: `inv recover`"),
        ("swapped A", "restore A was interrupted; run the same restore again"),
    ],
)
def test_status_reports_interrupted_restore_on_a_live_member(
    fact: str, said: str
) -> None:
    views = {"etcd01": view("etcd01", restore=parse(fact)), "etcd02": view("etcd02")}
    (reason,) = verdict._unfinished_restores(views)
    assert str(reason).startswith(f"etcd01: {said}")
