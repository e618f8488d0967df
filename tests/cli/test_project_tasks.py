"""A project's own tasks.py, run through the ./inv that init writes."""

import os
from pathlib import Path

import pytest

from etcdops import program_name
from etcdops.cli import project_tasks
from etcdops.cli.program import Inv
from etcdops.tasks.init.wrapper_script import wrapper_if_missing
from tests.support.process import Process

# Importing this file leaves a trace.
TASKS = '''
from pathlib import Path
from invoke import task
from greetings import HELLO

Path(__file__).with_name("imported").touch()

@task(help={"name": "Whom to greet."})
def say_hello(c, name="you"):
    """Greet someone."""
    print(HELLO, name)
'''
BROKEN = {
    "def (": "tasks.py:12: SyntaxError",
    "import requests_of_ours": "tasks.py:12: ModuleNotFoundError",
    "raise SystemExit(0)": "tasks.py:12: SystemExit",
}


@pytest.fixture
def project(config: Path) -> Path:
    (wrapper,) = wrapper_if_missing(config)
    wrapper.path.write_bytes(wrapper.data)
    config.with_name("tasks.py").write_text(TASKS)
    config.with_name("greetings.py").write_text("HELLO = 'hello'")
    return config.parent


@pytest.fixture
def run(project, environment, tmp_path):
    """A function that runs the project's ./inv from a different directory."""

    def run(*words):
        argv = ["sh", project / "inv", *words]
        done = Process(argv, environment, b"", directory=str(tmp_path)).end(60)
        assert "Traceback" not in done.stderr, done
        return done

    return run


def append(project: Path, text: str) -> None:
    (project / "tasks.py").write_text(TASKS + text)


def test_own_task_runs_and_imports_its_sibling(run, project):
    assert run("say-hello", "--name=ada").ok().lines == ["hello ada"]
    assert not (project / "__pycache__").exists()


@pytest.mark.parametrize("words", [[], ["--list"], ["--help"]])
def test_own_task_is_listed_with_the_built_in_ones(run, words):
    built_in, _, own = run(*words).ok().stdout.partition("Your own tasks")
    assert "restore" in built_in
    assert "say-hello" in own
    assert "Greet someone" in own


@pytest.mark.parametrize(
    "words", ["say-hello --help", "-h say-hello", "help say-hello"]
)
def test_own_task_has_help(run, words):
    assert "Whom to greet." in run(*words.split()).ok().stdout


def test_own_task_is_suggested_and_completed(run):
    run("say-helo").failed(2, "did you mean say-hello")
    assert "say-hello" in run("--complete", "--", "./inv", "sa").ok().lines
    assert "--name" in run("--complete", "--", "./inv", "say-hello", "--").ok().lines


@pytest.mark.parametrize(
    "words",
    [
        "gen-ca gen-server-cert",
        "restore latest --yes",
        "restore --help",
        "restore --typo",
        "get say-hello",
        "ssh m1 say-hello",
        "help runbook",
        "--complete -- ./inv restore --",
    ],
)
def test_built_in_task_does_not_import_the_file(run, project, words):
    run(*words.split())
    assert not (project / "imported").exists()


def test_own_task_is_not_taken_for_an_optional_argument(run):
    """Otherwise, say-hello would be the member, and --name an unknown flag."""
    run("restart", "say-hello", "--name").failed(2, "--name needs a value")


@pytest.mark.parametrize("line", BROKEN)
def test_broken_file_stops_only_its_own_tasks(run, project, line):
    append(project, line)
    run("gen-ca", "say-hello").failed(2, BROKEN[line])
    assert not (project / "pki").exists()
    assert "tasks.py" not in run("gen-ca").ok().stderr


def test_broken_file_is_reported_next_to_the_list_or_a_suggestion(run, project):
    append(project, "1 / 0")
    listed = run("--list").ok()
    assert "restore" in listed.stdout
    assert "tasks.py:12: ZeroDivisionError" in listed.stderr
    run("restor").failed(2, "ZeroDivisionError", "did you mean")
    assert run("--complete", "--", "./inv", "").ok().stderr == ""


@pytest.mark.parametrize(
    "ending",
    [
        "",
        "from etcdops.cli.tasks import ns\nns.add_task(gen_ca)\nns.add_task(say_hello)",
    ],
)
def test_built_in_task_keeps_its_name(run, project, ending):
    append(project, f"@task\ndef gen_ca(c): print('mine')\n{ending}")
    done = run("say-hello", "gen-ca").ok()
    assert "mine" not in done.stdout
    assert (project / "pki/ca.pem").exists()
    assert (
        done.stderr.count("ignoring '") == done.stderr.count("ignoring 'gen-ca'") == 1
    )


def test_alias_does_not_replace_a_built_in_task(run, project):
    append(project, "@task(aliases=['gen-ca', 'm'])\ndef mine(c): print('mine')")
    assert run("m", "gen-ca").ok().lines.count("mine") == 1


def test_file_can_extend_and_call_the_built_in_collection(run, project):
    append(
        project,
        "from etcdops.cli.tasks import ns\n"
        "@task(pre=[ns['gen-ca']])\ndef mine(c): print(c.site)\n"
        "ns.collections['snapshot'].add_task(mine)\nns.configure({'site': 'east'})",
    )
    done = run("snapshot.mine").ok()
    assert done.lines[-1] == "east"
    assert "ignoring" not in done.stderr
    assert (project / "pki/ca.pem").exists()


def test_task_that_is_missing_from_ns_is_explained(run, project):
    append(project, "from etcdops.cli.tasks import ns")
    run("say-hello").failed(2, "ns.add_task()")


def test_own_collection_has_groups_defaults_and_pre_tasks(run, project):
    append(
        project,
        "from invoke import Collection, call\n"
        "@task(name='greet', pre=[call(say_hello, 'ada')], default=True)\n"
        "def main(c, word): print(word)\n"
        "ns = Collection(site=Collection(main))",
    )
    for name in ("site", "site.greet"):
        assert run(name, "bye").ok().lines == ["hello ada", "bye"]


def test_tasks_can_be_a_package(run, project):
    (project / "tasks").mkdir()
    (project / "tasks.py").rename(project / "tasks/own.py")
    (project / "greetings.py").rename(project / "tasks/greetings.py")
    (project / "tasks/__init__.py").write_text("from .own import say_hello")
    assert run("say-hello").ok().lines == ["hello you"]


def test_selected_project_provides_the_tasks_if_it_has_any(run, tmp_path):
    words = ("-f", str(tmp_path / "config.yaml"), "say-hello")
    assert run(*words).ok().lines == ["hello you"]
    (tmp_path / "tasks.py").write_text(
        "from invoke import task\n@task\ndef say_hello(c): print('from staging')"
    )
    assert run(*words).ok().lines == ["from staging"]


def test_etcdops_names_the_script_instead_of_importing(project, monkeypatch, capsys):
    monkeypatch.setattr(program_name, "NAME", "etcdops")
    monkeypatch.setenv("ETCDOPS_CONFIG", str(project / "config.yaml"))
    for word, code in (("--list", 0), ("say-hello", 2)):
        with pytest.raises(SystemExit) as raised:
            Inv().run(["etcdops", word])
        assert raised.value.code == code
    assert f"run it with {project}/inv" in capsys.readouterr().err
    assert not (project / "imported").exists()


@pytest.mark.root
def test_clone_imports_no_file_of_another_user(project):
    file = project / "tasks.py"
    assert file in project_tasks.find_files(project / "config.yaml")
    os.chown(file, 65534, 65534)
    assert file not in project_tasks.find_files(project / "config.yaml")
