"""What etcd-status.sh reports of the restores on a host."""

import pytest

from etcdops.formats.etcd.restore_state import RestoreState
from etcdops.formats.etcd.why_down import ServiceFacts, find_cause
from etcdops.remote.hosts.facts import parse_member_view
from etcdops.remote.hosts.script_report import Report
from etcdops.tasks.status import verdict
from tests.unit.build import view


def parse(*facts: str) -> RestoreState:
    lines = ["\t".join(["restore", *fact.split()]) for fact in facts]
    return parse_member_view(Report("\n".join(lines))).restore


def test_no_output_means_no_restores() -> None:
    assert parse() == RestoreState()
    assert RestoreState().unfinished == ""


def test_every_line_of_the_output() -> None:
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
        (["sealed A"], "A"),  # its data is set aside, its folder not yet deleted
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
def test_restore_is_the_cause_unless_the_kubelet_has_the_pod_again(
    service: ServiceFacts, cause: str
) -> None:
    assert find_cause(service, "etcd01", parse("swapped A")).message.startswith(cause)


@pytest.mark.parametrize(
    ("fact", "said"),
    [
        ("blocks recover", "recover was interrupted; continue with: `inv recover`"),
        ("swapped A", "restore A was interrupted; run the same restore again"),
    ],
)
def test_status_names_what_was_cut_short_where_etcd_serves(
    fact: str, said: str
) -> None:
    views = {"etcd01": view(restore=parse(fact)), "etcd02": view("etcd02")}
    (reason,) = verdict._unfinished_restores(views)
    assert str(reason).startswith(f"etcd01: {said}")
