"""When tasks query the cluster for applications, and what they warn about."""

import sys

import pytest
from invoke.context import Context
from invoke.exceptions import Exit

from etcdops.cli.task import Run, _ApplicationListener, task
from etcdops.errors import NeedsAttention, OpsError, Refused
from etcdops.formats.etcd.key_format import KeyValue
from etcdops.remote.hosts import connected_clients
from etcdops.remote.runs.client_impact import ClientImpact, Revoked
from etcdops.tasks.applications import state_keys
from etcdops.tasks.applications.kubernetes import Kubernetes
from etcdops.tasks.applications.patroni.patroni import Patroni
from etcdops.tasks.keys import key_tasks
from tests.support.fakes.fleet import EtcdctlFleet, ended, run_of

VALUES = {
    "/service/demo/config": b"{}",
    "/service/demo/initialize": b"7445566778899001122",
    "/service/demo/members/a": b"{}",
    "/registry/namespaces/kube-system": b"",
}


@pytest.fixture
def calls(monkeypatch):
    """The requests sent to a cluster that is used by Patroni and Kubernetes."""
    sent = []
    keys = {name: KeyValue(name.encode(), value, 1) for name, value in VALUES.items()}

    def look(run):
        sent.append("look")
        return state_keys.KeyReading(keys, 1)

    def send(client, command, *operands):
        sent.append(command.split()[0])
        return {"header": {"revision": 2}, "count": 1, "deleted": 1}

    monkeypatch.setattr(state_keys, "read_from_cluster", look)
    monkeypatch.setattr(key_tasks.KeyClient, "send", send)
    monkeypatch.setattr(sys.stdin, "isatty", lambda: False)
    return sent


@pytest.fixture
def run(calls):
    run = run_of(EtcdctlFleet(ended("nothing is sent to a host")))
    run.listener = _ApplicationListener()
    return run


def warned_of(capsys):
    said = capsys.readouterr().err
    return [name for name in ("Patroni", "Kubernetes") if name in said]


def test_unrelated_key_needs_no_extra_query(run, calls):
    key_tasks.put(run, "/app/config", "1")
    key_tasks.delete(run, "/app/config")
    assert calls == ["put", "del"]


@pytest.mark.parametrize(
    ("key", "names"),
    [
        ("/service/demo/leader", ["Patroni"]),
        ("/service/demo2/leader", []),
        ("/app/leader", []),
        ("/registry/pods/shop/web", ["Kubernetes"]),
        ("/service/", []),
    ],
)
def test_noninteractive_delete_warns_and_continues(run, calls, capsys, key, names):
    key_tasks.delete(run, key)
    assert calls == ["look", "del"]
    assert warned_of(capsys) == names


@pytest.mark.parametrize(
    ("prefix", "names"),
    [
        ("/", ["Patroni", "Kubernetes"]),
        ("/reg", ["Kubernetes"]),
        ("/service/demo/members/", ["Patroni"]),
        ("/shop/", []),
    ],
)
def test_prefix_delete_warns_before_the_confirmation(run, calls, capsys, prefix, names):
    with pytest.raises(Refused, match="This deletes 1 key"):
        key_tasks.delete(run, prefix, prefix=True)
    assert warned_of(capsys) == names


def test_a_person_is_asked_before_anything_is_written(run, calls, monkeypatch):
    monkeypatch.setattr(sys.stdin, "isatty", lambda: True)
    monkeypatch.setattr(run.ui, "ask", lambda question: "no")
    with pytest.raises(Refused, match="not confirmed"):
        key_tasks.put(run, "/service/demo/leader", "b", "30s")
    assert calls == ["look"]


def test_script_is_only_warned_of_a_closed_port(run, monkeypatch, capsys):
    """Whether a client is connected to it is checked together with all listeners."""
    monkeypatch.setattr(connected_clients, "describe", lambda fleet: "")
    run.announce(ClientImpact.RESTARTS, ClientImpact.CLOSED_PORT)
    assert "new client_port" in capsys.readouterr().err


def test_no_application_is_awaited_after_compaction_or_stop(run, monkeypatch, capsys):
    waited = []
    for kind in (Patroni, Kubernetes):
        monkeypatch.setattr(kind, "wait", lambda one, run: waited.append(one) or ())
    run.announce(ClientImpact.COMPACTION)
    run.listener.watch.report(run)
    assert (warned_of(capsys), waited) == (["Kubernetes"], [])
    run.announce(ClientImpact.INTERRUPTION)  # as the space task does
    run.listener.watch.report(run)
    assert len(waited) == 2
    run.announce(ClientImpact.OUTAGE)  # stop announces both
    run.listener.watch.report(run)
    assert len(waited) == 2


def test_a_revocation_names_only_the_application_of_that_prefix(run, capsys):
    run.announce(Revoked("api", "/registry/"))
    assert warned_of(capsys) == ["Kubernetes"]
    run.announce(Revoked("shop", "/shop/"))
    assert warned_of(capsys) == []


@pytest.mark.parametrize(
    ("effect", "scheme"),
    [(ClientImpact.CLOSED_HTTP, "https"), (ClientImpact.CLOSED_HTTPS, "http")],
)
def test_api_server_hint_names_the_remaining_scheme(run, effect, scheme):
    (reason,) = Kubernetes("/registry/", ()).assess_impact(run, effect)
    assert reason.hint.startswith(f"they are {scheme}://")


@pytest.mark.parametrize(
    ("error", "code", "waits"), [(NeedsAttention, 5, 1), (OpsError, 1, 0)]
)
def test_task_that_completes_with_a_finding_waits_for_the_applications(
    calls, monkeypatch, tmp_path, error, code, waits
):
    monkeypatch.chdir(tmp_path)
    waited = []
    for known in (Patroni, Kubernetes):
        monkeypatch.setattr(known, "wait", lambda self, run: waited.append(self) or ())

    @task(read_only=True)
    def revoke(run: Run) -> None:
        run.announce(ClientImpact.INTERRUPTION)
        raise error("a connection stays open")

    with pytest.raises(Exit) as caught:
        revoke(Context())
    assert (caught.value.code, len(waited)) == (code, 2 * waits)
