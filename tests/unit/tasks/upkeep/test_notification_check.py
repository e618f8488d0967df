"""upkeep --test-notification, against a monitoring service on 127.0.0.1."""

import json
import threading
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path

import pytest

from etcdops.errors import OpsError, UsageError
from etcdops.remote.runs.run import Run
from etcdops.remote.runs.upkeep_record import UpkeepRecord
from etcdops.tasks.upkeep.notification_check import TEST_MESSAGE, send_test_notification
from tests.support.fakes.fleet import PresetFleet

CONFIG = """
cluster: {name: prod, version: 3.6.16}
members: [{name: etcd01, address: 192.0.2.1}]
"""
Service = tuple[str, dict[str, str]]


@pytest.fixture(autouse=True)
def project_dir(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("no_proxy", "127.0.0.1")


@pytest.fixture
def service() -> Iterator[Service]:
    """Yield the service's URL, and the bodies that it has received by path."""
    received: dict[str, str] = {}

    class Handler(BaseHTTPRequestHandler):
        def do_POST(self) -> None:
            body = self.rfile.read(int(self.headers["Content-Length"]))
            received[self.path] = body.decode()
            self.send_response(404 if "unknown" in self.path else 200)
            self.end_headers()

        def log_message(self, *args: object) -> None:
            """Print nothing."""

    with HTTPServer(("127.0.0.1", 0), Handler) as server:
        threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        yield f"http://127.0.0.1:{server.server_port}", received
        server.shutdown()


def run_with(**notify: str) -> Run:
    path = Path("config.yaml").absolute()
    path.write_text(CONFIG + (f"notify: {json.dumps(notify)}" if notify else ""))
    return Run(path, _fleet=PresetFleet({}))


def test_both_channels_get_a_failure_and_the_user_is_warned(
    service: Service, capsys: pytest.CaptureFixture[str]
) -> None:
    url, received = service
    run = run_with(url=url + "/prod-{job}", command="cat >mail")
    send_test_notification(run)
    assert received == {"/prod-upkeep/fail": Path("mail").read_text()}
    assert TEST_MESSAGE in Path("mail").read_text()
    out, err = capsys.readouterr()
    assert out.splitlines() == [
        "sent a test notification to notify.url",
        "sent a test notification to notify.command",
    ]
    assert "counts this test as a failed upkeep run" in err
    assert UpkeepRecord.read(run.config) is None


def test_failed_url_is_an_error_and_the_command_still_runs(
    service: Service, capsys: pytest.CaptureFixture[str]
) -> None:
    url, _ = service
    with pytest.raises(OpsError, match=r"notify\.url.*HTTP 404") as caught:
        send_test_notification(run_with(url=f"{url}/unknown", command="cat >mail"))
    assert caught.value.exit_code == 1
    assert url not in str(caught.value)
    assert capsys.readouterr() == ("sent a test notification to notify.command\n", "")


@pytest.mark.parametrize(
    ("notify", "reason"),
    [({"command": "exit 3"}, r"notify\.command.* 3"), ({"url": "file:gone"}, "gone")],
)
def test_failed_delivery_exits_with_1(notify: dict[str, str], reason: str) -> None:
    with pytest.raises(OpsError, match=f"could not deliver.*{reason}") as caught:
        send_test_notification(run_with(**notify))
    assert caught.value.exit_code == 1


def test_missing_notify_settings_are_a_usage_error() -> None:
    with pytest.raises(UsageError, match=r"neither notify\.url nor notify\.command"):
        send_test_notification(run_with())


def test_json_is_a_usage_error() -> None:
    run = run_with(command="cat >mail")
    run.json = True
    with pytest.raises(UsageError, match="--json"):
        send_test_notification(run)
    assert not Path("mail").exists()


def test_dry_run_sends_nothing(capsys: pytest.CaptureFixture[str]) -> None:
    run = run_with(command="cat >mail")
    run.dry_run = True
    send_test_notification(run)
    assert capsys.readouterr().out == "here  send a test failure to notify.command\n"
    assert not Path("mail").exists()
