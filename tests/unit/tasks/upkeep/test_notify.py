"""Upkeep notifications.

The text is never interpreted. A failed delivery gives a warning that does not reveal
the secret in the URL.
"""

import email.message
import http.client
import re
import shutil
import socket
import threading
import urllib.error
import urllib.request
from concurrent.futures import wait
from pathlib import Path
from typing import Any

import pytest

import tasks
from etcdops.config.settings import NotifySection
from etcdops.remote.runs import notify
from etcdops.remote.ssh.background import in_background
from tests.support.builders.cluster_state import config
from tests.support.chat import chat
from tests.support.fakes.fleet import EtcdctlFleet, ended, run_of
from tests.support.hosts import install
from tests.support.programs import marks_for

URL = "https://h.example/SECRET"
TEXT = 'it\'s "full": $(touch ran) `id`\nGröße\udcff\x1b 100 %'
SHOWN = 'it\'s "full": $(touch ran) `id`\nGröße\\xff\\x1b 100 %'
FOR_CHAT = ["curl", "jq"]
HAS_ALL = all(map(shutil.which, FOR_CHAT))


def tell(event: Any, job: Any = "upkeep", **section: str) -> list[str]:
    """Send a notification and return the warnings."""
    warnings: list[str] = []
    run: Any = run_of(EtcdctlFleet(ended("")))
    run.config = config().model_copy(update={"notify": NotifySection(**section)})
    run.ui.warn = warnings.append
    notify.notify(run, event, TEXT, job=job)
    return warnings


def test_command_receives_only_failures_as_literal_text(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    for event in ("start", "success"):
        assert tell(event, command="cat >mail") == []
    assert [*tmp_path.iterdir()] == []
    assert tell("fail", command="cat >mail") == []
    assert [(path.name, path.read_text()) for path in tmp_path.iterdir()] == [
        ("mail", SHOWN)
    ]
    assert tell("fail", command="exit 3") == ["notify.command failed with exit code 3"]


@pytest.mark.parametrize(
    "programs",
    [pytest.param(FOR_CHAT, marks=marks_for(*FOR_CHAT))],
)
def test_chat_command_from_the_help_delivers_the_text(programs: list[str]) -> None:
    if not HAS_ALL:
        install(programs)
    help_text = tasks.ns["upkeep.schedule"].__doc__.replace("\\\n", "")
    (command,) = re.findall(r"(jq -.* )URL", help_text)
    with chat() as (url, messages):
        assert tell("fail", command=command + url) == []
    assert messages == [SHOWN]


def answer(request: str, body: bytes, timeout: float) -> Any:
    """Act as a service that fails in the way named at the end of its URL."""
    assert body.decode() == SHOWN
    match request.removeprefix(f"{URL}/").removesuffix("/fail"):
        case "404":
            raise urllib.error.HTTPError(
                request, 404, f"no {request}", email.message.Message(), None
            )
        case "refuses":
            raise urllib.error.URLError(
                ConnectionRefusedError(111, "Connection refused")
            )
        case "babbles":
            raise http.client.BadStatusLine(request)
        case "silent":
            threading.Event().wait(3)  # short, so that the thread exits soon
            raise TimeoutError


@pytest.mark.parametrize(
    ("service", "problem"),
    [
        ("404", "HTTP 404"),
        ("refuses", "[Errno 111] Connection refused"),
        ("babbles", "BadStatusLine"),
        ("silent", "no answer within 1 s"),
    ],
)
def test_service_that_fails_is_a_warning(
    service: str, problem: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(urllib.request, "urlopen", answer)
    monkeypatch.setattr(notify, "HTTP_TIMEOUT", 1.0)
    assert tell("fail", url=f"{URL}/{service}") == [
        f"could not reach notify.url: {problem}"
    ]


def test_the_warning_is_the_same_if_the_socket_times_out_first(monkeypatch) -> None:
    def as_on_a_busy_machine(work):
        calling = in_background(work)
        wait([calling], timeout=30)
        return calling

    monkeypatch.setattr(notify, "in_background", as_on_a_busy_machine)
    monkeypatch.setattr(notify, "HTTP_TIMEOUT", 1.0)
    monkeypatch.setenv("no_proxy", "127.0.0.1")
    with socket.create_server(("127.0.0.1", 0)) as silent:
        warnings = tell("fail", url=f"http://127.0.0.1:{silent.getsockname()[1]}/key")
    assert warnings == ["could not reach notify.url: no answer within 1 s"]


@pytest.fixture
def called(monkeypatch: pytest.MonkeyPatch) -> list[str]:
    """Return the list that records the URLs that would have been called."""
    urls: list[str] = []
    monkeypatch.setattr(notify, "_call", lambda url, body: urls.append(url))
    return urls


@pytest.mark.parametrize("in_file", [True, False])
def test_url_is_read_from_a_file_or_the_environment(
    in_file, called, tmp_path, monkeypatch
) -> None:
    def store(text: str) -> None:
        (tmp_path / "url").write_text(text)
        monkeypatch.setenv("URL_OF_TEST", text)

    where = f"file:{tmp_path}/url" if in_file else "env:URL_OF_TEST"
    (missing,) = tell("fail", url=where, command=f"cat >{tmp_path}/mail")
    assert where.partition(":")[2] in missing
    assert (tmp_path / "mail").read_text() == SHOWN
    store(f'{URL}"')
    (invalid,) = tell("fail", url=where)
    assert "does not contain a valid URL" in invalid
    assert "SECRET" not in invalid
    store(f"{URL}/{{job}}\r\n")
    assert tell("fail", url=where) == []
    assert called == [f"{URL}/upkeep/fail"]


def test_archiver_reports_success_only_to_a_per_job_url(called) -> None:
    tell("success", "log", url=URL)
    tell("success", "log", url=f"{URL}/{{job}}")
    assert called == [f"{URL}/log"]
