"""The `inv` that pip installs, in the root of a clone and in other projects."""

import json
import os
import subprocess
import sys
from functools import partial

import pytest
from invoke import Collection, task

import tasks
from etcdops.cli.program import Inv
from tests.support.fakes.parse_only_cli import ParseOnlyInv
from tests.support.process import Process
from tests.support.standard_invoke import ROOT, documented_tasks_file, invoke

NAMES = sorted(tasks.ns.task_names)
# Use one process for all tasks. Starting Python for each would take half a minute.
RUN_EACH = """
import json, sys
from contextlib import redirect_stderr, redirect_stdout
from io import StringIO
from invoke import Program

results = []
for words in json.loads(sys.argv[1]):
    sys.argv, code, output = ["inv", *words], 0, StringIO()
    with redirect_stdout(output), redirect_stderr(output):
        try:
            Program(binary="inv").run()
        except SystemExit as end:
            code = end.code
    results.append([code, output.getvalue()])
print(json.dumps(results))
"""
# These can make changes, and have no --dry-run.
REFUSED_UNDER_DRY = [
    "backup",
    "etcdctl member list",
    "init",
    "lab.cut etcd01",
    "lab.down",
    "put /key value",
    "snapshot.rebuild data to.db",
    "snapshot.verify --to=plain.db",
    "snapshot.verify --drill",
    "ssh all true",
]


@pytest.fixture
def standard(environment, config):
    return partial(invoke, env={**environment, "ETCDOPS_CONFIG": str(config)})


@pytest.fixture
def run_each(environment, nowhere):
    def run(commands):
        argv = [sys.executable, "-c", RUN_EACH, json.dumps(commands)]
        env = {**environment, "ETCDOPS_CONFIG": str(nowhere)}
        return json.loads(subprocess.check_output(argv, cwd=ROOT, env=env, timeout=100))

    return run


@pytest.fixture
def nested(standard, config):
    own_task = "from invoke import task\n@task\ndef own(c, word='none'): print(word)\n"
    example = documented_tasks_file("Nest the tasks in another project")
    text = f"{own_task}{example}ns.add_task(own)\n"
    (config.parent / "tasks.py").write_text(text)
    return partial(standard, cwd=config.parent)


def test_list_shows_every_task(standard):
    listed = {line.split()[0] for line in standard("--list").ok().lines if line}
    assert set(NAMES) <= listed
    tree = standard("--list", "--list-format=json").ok().json()
    assert "upkeep" in {task["name"] for task in tree["tasks"]}


@pytest.mark.exhaustive
def test_help_explains_every_task_without_running_it(run_each):
    results = run_each([[name, "--help"] for name in NAMES])
    for name, (code, output) in zip(NAMES, results, strict=True):
        assert code == 0, (name, output)
        assert output.startswith(f"Usage: inv [--core-opts] {name} ")
        assert f"Docstring:\n  {tasks.ns[name].__doc__[:12]}" in output


def test_chain_runs_each_task_in_order(standard, config):
    standard("gen-ca", "gen-server-cert").ok()
    assert (config.parent / "pki/members/m1/server.pem").exists()


def test_only_the_last_step_of_a_chain_names_the_next(standard):
    assert standard("gen-ca").ok().stderr.endswith("next: inv gen-server-cert\n")
    done = standard("gen-ca", "gen-server-cert").ok()
    assert done.stderr.count("next:") == 1
    assert done.stderr.endswith("next: inv install\n")


def test_dry_run_names_no_next_step(standard):
    assert "next:" not in standard("gen-ca", "--dry-run").ok().stderr


def test_nested_step_does_not_name_a_task_without_its_prefix(nested):
    assert "next:" not in nested("etcd.gen-ca").ok().stderr


def test_new_certificates_are_listed_without_a_reason(standard):
    lines = standard("gen-ca", "gen-server-cert").ok().lines
    assert "make   pki/members/m1/server.pem" in lines
    assert {len(line.split()) for line in lines} == {2}


def test_renewed_certificates_are_distributed_next(standard, config):
    standard("gen-ca", "gen-server-cert").ok()
    config.write_text(config.read_text().replace("192.0.2.1,", "192.0.2.9,"))
    done = standard("gen-server-cert").ok()
    assert "renew  pki/members/m1/server.pem  (" in done.stdout
    assert done.stderr.endswith("next: inv distribute\n")


def test_chain_runs_a_repeated_task(standard):
    first, second = (["config", "backup.keep.last", value] for value in ("7", "8"))
    standard(*first, *second, *first).ok()
    assert standard("config", "backup.keep.last").ok().lines == ["7"]


@pytest.mark.parametrize(
    ("words", "code"),
    [("deplyo", 2), ("keys --limit=many", 2), ("remove-member", 2), ("health", 4)],
)
def test_standard_inv_uses_the_etcdops_exit_codes(standard, words, code):
    standard(*words.split()).failed(code, "error: ")


def test_help_command_in_hints_prints_the_manual(standard):
    assert standard("help", "docs/invoke.md").ok().lines[0].startswith("# Invoke")


def test_help_command_without_an_argument_lists_the_pages(standard):
    assert any(line.startswith("  invoke.md ") for line in standard("help").ok().lines)


def test_help_command_explains_a_task(standard):
    assert standard("help", "put").ok().lines[0].startswith("Usage: ")


def test_help_command_tolerates_a_closed_pipe(environment):
    reader, writer = os.pipe()
    os.close(reader)
    argv = [sys.executable, "-m", "invoke", "help", "docs/config.md"]
    with open(writer, "wb") as pipe:
        done = subprocess.run(
            argv, cwd=ROOT, env=environment, stdout=pipe, stderr=subprocess.PIPE
        )
    assert (done.returncode, done.stderr) == (0, b"")


@pytest.mark.parametrize(("more", "code"), [([], 0), (["gen-ca"], 1)])
def test_closed_pipe_fails_only_if_it_cuts_a_chain_short(
    environment, config, more, code
):
    reader, writer = os.pipe()
    os.close(reader)
    argv = [sys.executable, "-m", "invoke", "gen-ca", "--dry-run", *more]
    env = {**environment, "ETCDOPS_CONFIG": str(config)}
    with open(writer, "wb") as pipe:
        done = subprocess.run(argv, cwd=ROOT, env=env, stdout=pipe, timeout=100)
    assert done.returncode == code
    assert not (config.parent / "pki").exists()


def test_flags_that_invoke_would_ignore_after_a_task_are_refused(run_each):
    flags = ["-c", "--collection", "-r", "--search-root", "--print-completion-script"]
    results = run_each([["deploy", flag, "other.yaml"] for flag in flags])
    for flag, (code, output) in zip(flags, results, strict=True):
        assert (code, f"unknown flag '{flag}'" in output) == (2, True), output


def test_optional_arguments_need_no_flag(standard):
    standard("config", "backup.keep.last", "7").ok()
    assert standard("config", "backup.keep.last").ok().lines == ["7"]


@pytest.mark.parametrize("name", ["broken.yaml", "broken.conf"])
def test_invalid_config_file_is_reported_by_us(standard, tmp_path, name):
    (tmp_path / name).write_text("cluster: [\n")
    standard("-f", str(tmp_path / name), "health").failed(2, name)


@pytest.mark.parametrize("words", ["--dry gen-ca", "gen-ca -R", "gen-ca --dry"])
def test_dry_acts_as_dry_run(standard, config, words):
    planned = standard("gen-ca", "--dry-run").ok().stdout
    assert standard(*words.split()).ok().stdout == planned != ""
    assert not (config.parent / "pki").exists()


def test_dry_refuses_tasks_without_a_dry_run(run_each):
    commands = [["--dry", *command.split()] for command in REFUSED_UNDER_DRY]
    for command, (code, output) in zip(commands, run_each(commands), strict=True):
        assert (code, "has no dry run" in output) == (2, True), (command, output)


def test_dry_runs_a_read_only_task(standard):
    assert standard("--dry", "history", "--json").ok().json() == []


@pytest.mark.parametrize(
    "words",
    ["etcd.put --dry /key value", "etcd.put /key --dry value", "--dry etcd.backup"],
)
def test_nested_task_without_a_dry_run_refuses_dry(nested, words):
    nested(*words.split()).failed(2, "has no dry run")


def test_nested_task_honors_dry(nested, config):
    before = config.read_text()
    nested("--dry", "etcd.gen-ca", "etcd.config", "backup.dir", "/mnt/b").ok()
    assert not (config.parent / "pki").exists()
    assert config.read_text() == before


def test_dry_is_not_taken_for_a_missing_value(standard):
    standard("client.add", "shop", "--prefix", "--dry").failed(2, "needs a value")


def test_dry_flag_can_be_an_explicit_value():
    program = ParseOnlyInv()
    program.run(["inv", "client.add", "shop", "--prefix=-R"])
    assert program.tasks[0].as_kwargs["prefix"] == "-R"
    assert not program.config.run.dry


def test_nested_upgrade_refuses_an_empty_version(nested):
    nested("etcd.upgrade", "").failed(1, "the version is empty")


def test_nesting_project_keeps_its_flags_and_parsing(nested):
    done = nested("--pty", "etcd.history", "own", "--word", "--dry", "-w").ok()
    assert done.lines[-1] == "--dry"
    assert nested("no-such-task").failed(1).stderr.startswith("No idea what")


def test_unsupported_flag_is_refused_before_any_prompt(standard, config):
    standard("--prompt-for-sudo-password", "gen-ca").failed(2, "does not support")
    assert not (config.parent / "pki").exists()


def test_own_task_can_call_ours(standard, config):
    (config.parent / "tasks.py").write_text(
        "from invoke import task\n"
        "from etcdops.cli.tasks import ns\n"
        "@task(pre=[ns['gen-ca']])\n"
        "def own(c): ns['config'](c, 'backup.dir', value='/mnt/b')\n"
        "ns.add_task(own)\n"
    )
    standard("--dry", "own", cwd=config.parent).ok()
    assert not (config.parent / "pki").exists()
    standard("--pty", "own", cwd=config.parent).ok()
    assert (config.parent / "pki/ca.pem").exists()
    assert "/mnt/b" in config.read_text()


def test_own_task_gets_the_arguments_after_dashes(standard, config):
    (config.parent / "tasks.py").write_text(
        "import sys\n"
        "from invoke import task\n"
        "from etcdops.cli.tasks import ns\n"
        "@task(pre=[ns['history']])\n"
        "def wrap(c): print(*sys.argv[-2:])\n"
        "ns.add_task(wrap)\n"
    )
    assert standard("wrap", "--", "a", "b", cwd=config.parent).ok().lines[-1] == "a b"


def test_nested_task_refuses_arguments_after_dashes(nested):
    nested("etcd.gen-ca", "--", "--dry-run").failed(2, "accepts nothing after --")


def test_fab_runs_a_task_in_the_same_virtualenv(environment, tmp_path):
    (tmp_path / "fabfile.py").write_text(
        "from fabric import task\n@task\ndef where(c): print(c.host)\n"
    )
    # The task does not connect to the host.
    argv = [sys.executable, "-m", "fabric", "-H", "127.0.0.1", "where"]
    printed = subprocess.check_output(argv, cwd=tmp_path, env=environment, timeout=100)
    assert printed == b"127.0.0.1\n"


def test_launcher_exits_with_the_code_of_a_failed_command(monkeypatch, capsys):
    @task
    def own(c):
        c.run("echo the reason >&2; exit 7", hide=True, in_stream=False)

    monkeypatch.setattr(tasks, "ns", Collection(own))
    with pytest.raises(SystemExit) as raised:
        Inv().run(["inv", "own"])
    assert raised.value.code == 7
    assert "Stderr:\n\nthe reason" in capsys.readouterr().err


def test_bytecode_is_cached(tmp_path) -> None:
    invoke("--list", env={"PYTHONPYCACHEPREFIX": str(tmp_path)}).ok()
    assert [*tmp_path.rglob("etcdops/cli/task.*.pyc")]


@pytest.mark.parametrize(
    "program",
    [("-m", "invoke"), ("-c", "from etcdops.cli import main; main()")],
    ids=["standard", "own"],
)
@pytest.mark.parametrize(
    ("flags", "env"), [(["-B"], {}), ([], {"PYTHONDONTWRITEBYTECODE": "1"})]
)
def test_bytecode_is_not_cached_if_the_user_says_so(
    tmp_path, program: tuple[str, ...], flags: list[str], env: dict[str, str]
) -> None:
    argv = [sys.executable, *flags, *program, "--list"]
    env = {**env, "PYTHONPYCACHEPREFIX": str(tmp_path)}
    Process(argv, env, b"", directory=str(ROOT)).end().ok()
    assert not [*tmp_path.rglob("*.pyc")]
