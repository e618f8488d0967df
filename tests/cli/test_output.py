"""Output streams and exit codes.

Results go to stdout and everything else to stderr. A traceback is never printed.
"""

import json
import os
import signal
import socket
import subprocess
import sys
import time
from collections.abc import Callable
from pathlib import Path

import pytest

from etcdops import __version__

Done = subprocess.CompletedProcess[str]
Inv = Callable[..., Done]
Start = Callable[..., subprocess.Popen[str]]

HERE = Path(__file__).parent
ROOT = HERE.parents[1]
BIN = Path(sys.executable).parent

# A command line for each task that connects to hosts.
WITH_JSON = ["health", "status", "members", "keys", "get /a", "put /a b", "del /a"]
CHANGING = [
    "deploy",
    "install",
    "distribute",
    "rotate-certs",
    "configure",
    "start",
    "stop --yes",
    "restart",
]
HOSTS = [
    *WITH_JSON,
    *CHANGING,
    "deploy --dry-run",
    "restart --dry-run",
    "etcdctl -- member list",
]


def test_task_list_matches_the_expected_output(inv: Inv, nowhere: Path) -> None:
    """To update: ``COLUMNS=100 .venv/bin/inv --list > tests/cli/list.txt``."""
    done = inv("--list", config=nowhere)
    assert (done.returncode, done.stderr) == (0, "")
    assert done.stdout == (HERE / "list.txt").read_text()


def test_group_list_shows_only_its_tasks(inv: Inv) -> None:
    out = inv("--list", "lab").stdout
    assert "\n  .demo " in out
    assert "\n  deploy " not in out


@pytest.mark.parametrize(
    "words",
    [
        "get --help",
        "put -h",
        "--help put",
        "help put",
        "deploy --help",
        "lab.demo -h",
        "start get -h",
    ],
)
def test_help_needs_no_config_file(inv: Inv, nowhere: Path, words: str) -> None:
    done = inv(*words.split(), config=nowhere)
    assert (done.returncode, done.stderr) == (0, "")
    assert done.stdout.startswith("Usage: inv ")


@pytest.mark.parametrize("words", ["--help", "-h"])
def test_help_without_a_task_prints_the_task_list(inv: Inv, words: str) -> None:
    done = inv(*words.split())
    assert (done.returncode, done.stderr) == (0, "")
    assert done.stdout == (HERE / "list.txt").read_text()


def test_version_flag_prints_name_and_version(inv: Inv) -> None:
    assert inv("--version").stdout == f"etcdops {__version__}\n"


def lines_before_plan(done: Done, words: str) -> list[str]:
    """Return the error lines, and check that only health and status add a plan.

    With --json, health omits it.
    """
    errors, _, plan = done.stderr.partition("To repair the cluster")
    with_plan = {"status"} if "--json" in done.args else {"health", "status"}
    assert bool(plan) == (words in with_plan)
    return [line for line in errors.splitlines() if not line.startswith("==> ")]


@pytest.mark.parametrize("words", HOSTS)
@pytest.mark.exhaustive
def test_unreachable_hosts_exit_with_4_and_share_one_hint(
    inv: Inv, config: Path, words: str
) -> None:
    done = inv(*words.split(), config=config)
    assert done.returncode == 4
    *errors, last = lines_before_plan(done, words)
    assert last == f"error: 3 hosts failed; the addresses are in {config}"
    errors[-1], hint = errors[-1].split("; ")
    messages = [line.removeprefix("error: ") for line in errors]
    assert hint.startswith("check that sshd is running")
    assert messages == [
        f"m{n}: 127.0.0.{n + 1}:{port(config)}: connection refused" for n in (1, 2, 3)
    ]


@pytest.mark.parametrize("words", WITH_JSON)
def test_json_is_one_document_or_nothing(inv: Inv, config: Path, words: str) -> None:
    done = inv(*words.split(), "--json", config=config)
    assert done.returncode == 4
    assert len(lines_before_plan(done, words)) == 3 + 1  # the hosts and a summary
    if done.stdout:
        assert "m3" in str(json.loads(done.stdout))


@pytest.mark.parametrize("words", WITH_JSON)
def test_json_stays_empty_when_the_configuration_is_wrong(
    inv: Inv, nowhere: Path, words: str
) -> None:
    done = inv(*words.split(), "--json", config=nowhere)
    assert (done.returncode, done.stdout) == (2, "")


def test_stop_without_a_terminal_requires_yes(inv: Inv, config: Path) -> None:
    done = inv("stop", config=config, stdin="yes\n")
    assert (done.returncode, done.stdout) == (3, "")
    assert done.stderr.startswith("refused: ")
    assert "--yes" in done.stderr
    assert len(done.stderr.splitlines()) == 1


@pytest.mark.parametrize("words", ["status", "get /a", "deploy", "restart"])
def test_ctrl_c_while_connecting_exits_promptly(
    start: Start, silent: tuple[socket.socket, Path], words: str
) -> None:
    server, config = silent
    process = start(*words.split(), config=config)
    connection, _ = server.accept()
    with connection:
        began = time.monotonic()
        process.send_signal(signal.SIGINT)
        out, err = process.communicate(timeout=10)
        took = time.monotonic() - began
    assert (process.returncode, out) == (130, "")
    assert err.splitlines()[-1].startswith("error: interrupted; ")
    assert "Traceback" not in err
    assert took < 3, "connect_timeout is 10"


@pytest.mark.parametrize(
    "words",
    [
        ["--list"],
        ["--help", "put"],
        ["--version"],
        ["--complete", "--", "inv"],
        ["health"],
    ],
)
def test_closed_stdout_pipe_is_not_an_error(
    start: Start, config: Path, words: list[str]
) -> None:
    read, write = os.pipe()
    process = start(*words, config=config, stdout=write)
    os.close(write)
    os.close(read)
    _, err = process.communicate(timeout=30)
    assert [
        line
        for line in err.splitlines()
        if "connection refused" not in line and "3 hosts failed" not in line
    ] == []
    assert process.returncode == 0


def test_piping_into_head_succeeds(environment: dict[str, str]) -> None:
    shell = ["bash", "-o", "pipefail", "-c", f"'{ROOT}/inv' --list | head -1"]
    done = subprocess.run(
        shell, env=environment, capture_output=True, text=True, timeout=30
    )
    assert (done.returncode, done.stdout, done.stderr) == (
        0,
        "Usage: inv TASK [ARGUMENTS]\n",
        "",
    )


def test_inv_works_from_any_directory(inv: Inv, config: Path) -> None:
    for directory in (ROOT, ROOT / "tests", Path("/")):
        assert inv("--list", cwd=directory).returncode == 0
    removed = config.parent / "removed"
    removed.mkdir()
    done = inv("gen-ca", "--dry-run", config=config, cwd=removed)
    assert done.returncode == 0, done.stderr


@pytest.mark.parametrize(
    ("typed", "offered", "not_offered"),
    [
        (["ge"], ["get", "gen-ca"], ["--key"]),
        ([""], ["deploy", "lab.demo"], []),
        (["get", "--"], ["--key", "--json"], ["--limit"]),
        (["keys", "--"], ["--prefix", "--limit"], ["--key"]),
        (["put", "/a", "--"], ["--value"], ["--limit"]),
        (["--"], ["--config", "--list"], ["--pty"]),
    ],
)
def test_completion_offers_tasks_and_their_flags(
    inv: Inv,
    nowhere: Path,
    typed: list[str],
    offered: list[str],
    not_offered: list[str],
) -> None:
    done = inv("--complete", "--", "inv", *typed, config=nowhere)
    completions = done.stdout.split()
    assert done.returncode == 0
    assert set(offered) <= set(completions)
    assert not set(not_offered) & set(completions)


def test_bash_completes_task_names(environment: dict[str, str]) -> None:
    script = """
        source <(inv --print-completion-script bash)
        COMP_WORDS=(inv gen) COMP_CWORD=1
        $(complete -p inv | sed 's/.*-F \\([^ ]*\\).*/\\1/') inv gen inv
        echo "${COMPREPLY[@]}"
    """
    env = {**environment, "PATH": f"{BIN}:{environment['PATH']}"}
    done = subprocess.run(
        ["bash", "-c", script], env=env, capture_output=True, text=True, timeout=30
    )
    assert (done.stdout, done.stderr) == ("gen-ca gen-server-cert\n", "")


def test_arguments_after_dashes_go_to_etcdctl(inv: Inv, config: Path) -> None:
    """Exit code 4 shows that the task ran instead of printing its help."""
    assert inv("etcdctl", "--", "--help", config=config).returncode == 4


def port(config: Path) -> str:
    return config.read_text().partition("port: ")[2].partition("}")[0]


def test_damaged_certificate_is_reported_with_its_path(
    inv: Inv, tmp_path: Path
) -> None:
    config = tmp_path / "config.yaml"
    config.write_text(
        "cluster: {name: a, version: 3.6.14}\n"
        "members: [{name: a, address: 192.0.2.1}]\n"
    )
    (tmp_path / "pki").mkdir()
    (tmp_path / "pki/ca.pem").write_text("-----BEGIN CERTIFICATE-----\nabc\n")
    done = inv("certs", config=config)
    assert (done.returncode, done.stdout) == (2, "")
    assert f"error: {tmp_path}/pki/ca.pem: " in done.stderr
    assert "Traceback" not in done.stderr
