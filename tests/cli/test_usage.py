"""An invalid command line or config file gives a one-line error and exit code 2."""

import os
import subprocess
from collections.abc import Callable
from pathlib import Path

import pytest

from etcdops.cli.config_path import config_path

Done = subprocess.CompletedProcess[str]
Inv = Callable[..., Done]

HERE = Path(__file__).parent
ROOT = HERE.parents[1]
BROKEN = (
    "cluster:\n  name: test\n  version: 3.6.14\n  colour: red\nmembers:\n  - {name: m1,"
    " address: 192.0.2.1}\n"
)


@pytest.mark.parametrize(
    ("words", "says"),
    [
        (["get"], "'key'"),
        (["get", "--bogus"], "'--bogus'"),
        (["get", "/a", "--bogus"], "'--bogus'"),
        (["get", "-x"], "'-x'"),
        (["get", "/a", "/b"], "'/b'"),
        (["deploy", "--bogus"], "'--bogus'"),
        (["bogus"], "'bogus'"),
        (["--bogus"], "'--bogus'"),
        (["keys", "--limit=many"], "'many'"),
        (["keys", "/a", "/b"], "'/b'"),
        # "status" is a second task here, not a prefix.
        (["keys", "status", "--limit=1"], "'--limit'"),
        (["keys", "--limit"], "--limit"),
        (["--help", "bogus"], "'bogus'"),
        (["--list", "bogus"], "'bogus'"),
        (["--list-depth=deep", "--list"], "'deep'"),
        (["--print-completion-script=tcsh"], "'tcsh'"),
        (["-f"], "--config"),
        (["etcdctl"], "inv etcdctl member list"),
        (["etcdctl", "--"], "inv etcdctl member list"),
        (["test", "--tier=bogus"], "'bogus'"),
        (["upgrade", "--max-gap"], "--max-gap needs a value"),
        (["upgrade", "--max-gap=long"], "--max-gap takes a number, not 'long'"),
        (["compact", "--keep=all"], "--keep takes a number, not 'all'"),
        (["upgrade"], "--to is missing; use --to=MAJOR."),
        (["upgrade", "--to="], "the version is empty"),
        (["upgrade", ""], "the version is empty"),
        (["upgrade", "--to=3.5"], "expected a full etcd version, such as 3.5."),
        (
            ["replace-member", "m1", "m2", "10.0.0.9", "--with=m3"],
            "both --with=m3 and m2 were given; pass only one new name",
        ),
        (["downgrade", "--plan"], "--to is missing; use --to=MAJOR."),
        (["upgrade", "--to=9.9"], "--to=9.9: expected a full etcd version"),
    ],
    ids=lambda value: " ".join(value) if isinstance(value, list) else "",
)
def test_invalid_command_line_gets_a_one_line_error(
    inv: Inv, nowhere: Path, words: list[str], says: str
) -> None:
    done = inv(*words, config=nowhere)
    assert done.returncode == 2
    assert len(done.stderr.splitlines()) == 1
    assert done.stderr.startswith("error: ")
    assert says in done.stderr
    assert str(nowhere) not in done.stderr


def test_no_task_lists_the_tasks(inv: Inv, nowhere: Path) -> None:
    done = inv(config=nowhere)
    assert (done.returncode, done.stderr) == (0, "")
    assert "  deploy  " in done.stdout
    assert "TASK --help" in done.stdout


@pytest.mark.parametrize(
    ("words", "meant"),
    [
        (["stauts"], "status"),
        (["lab.satus"], "lab.status"),
        (["member.add"], "add-member"),
        (["restroe"], "restore"),
        (["lab.de"], "lab.demo"),
        (["--help", "stauts"], "status"),
        (["deploy", "--dryrun"], "--dry-run"),
        (["deploy", "--dry-r"], "--dry-run"),
        (["get", "--kee"], "--key"),
        (["put", "/a", "--jsn"], "--json"),
        (["--versin"], "--version"),
        (["stop", "--json"], ""),
        (["xyzzy"], ""),
        # stop is destructive, and more than one letter differs.
        (["stopp-all"], ""),
        (["lab.off", "etcd01", "etcd03"], ""),
        (["deploy", "-x"], ""),
    ],
    ids=lambda value: " ".join(value) if isinstance(value, list) else "",
)
def test_misspelled_task_or_flag_gets_a_suggestion(
    inv: Inv, nowhere: Path, words: list[str], meant: str
) -> None:
    done = inv(*words, config=nowhere)
    assert done.returncode == 2
    before, _, rest = done.stderr.partition("; did you mean ")
    assert rest.partition("?")[0] == meant
    assert "--help" not in rest  # it would look like the suggested command
    assert words[-1] in before


@pytest.mark.parametrize("name", ["config.yaml", "config.conf", "config"])
@pytest.mark.parametrize(
    "how",
    ["environment", "-f", "-fPATH", "-f=PATH", "--config", "--config=PATH", "after"],
)
def test_config_error_is_reported_with_its_line(
    inv: Inv, tmp_path: Path, how: str, name: str
) -> None:
    path = tmp_path / name
    path.write_text(BROKEN)
    done = with_config(inv, path, how)
    assert done.returncode == 2
    assert done.stderr.splitlines()[0].startswith(f"error: {path}:4: cluster.colour: ")
    assert len(done.stderr.splitlines()) == 1


@pytest.mark.parametrize("how", ["environment", "-f", "--config=PATH"])
def test_yaml_syntax_error_is_reported_with_its_line(
    inv: Inv, tmp_path: Path, how: str
) -> None:
    path = tmp_path / "config.yaml"
    path.write_text("cluster:\n  name: [test\nmembers: []\n")
    done = with_config(inv, path, how)
    assert done.returncode == 2
    assert done.stderr == f"error: {path}:2: close the bracket '[' at the end\n"


@pytest.mark.parametrize("how", ["environment", "-f", "--config=PATH"])
def test_all_config_errors_are_reported_together(
    inv: Inv, tmp_path: Path, how: str
) -> None:
    path = tmp_path / "config.yaml"
    path.write_text(BROKEN + "  - {name: m1, address: no where}\n")
    done = with_config(inv, path, how)
    assert done.returncode == 2
    assert [line.split(":")[2] for line in done.stderr.splitlines()] == ["4", "7", "7"]


@pytest.mark.parametrize("how", ["environment", "-f", "--config=PATH"])
@pytest.mark.parametrize("what", ["missing", "folder"])
def test_unreadable_config_file_is_reported(
    inv: Inv, tmp_path: Path, how: str, what: str
) -> None:
    path = tmp_path / "x.yaml"
    if what == "folder":
        path.mkdir()
    done = with_config(inv, path, how)
    assert done.returncode == 2
    assert done.stderr.startswith(f"error: {path}: ")
    assert "-f or ETCDOPS_CONFIG" in done.stderr
    assert len(done.stderr.splitlines()) == 1


def test_empty_config_flag_does_not_select_the_default(inv: Inv, config: Path) -> None:
    assert inv("-f", "", "gen-ca", config=config).returncode == 2


def with_config(inv: Inv, path: Path, how: str) -> Done:
    forms = {
        "environment": ["gen-ca"],
        "-f": ["-f", str(path), "gen-ca"],
        "-fPATH": [f"-f{path}", "gen-ca"],
        "-f=PATH": [f"-f={path}", "gen-ca"],
        "--config": ["--config", str(path), "gen-ca"],
        "--config=PATH": [f"--config={path}", "gen-ca"],
        "after": ["gen-ca", "-f", str(path)],
    }
    return inv(*forms[how], config=path if how == "environment" else "")


def test_dash_f_wins_over_the_environment(
    inv: Inv, config: Path, nowhere: Path
) -> None:
    done = inv("-f", str(config), "gen-ca", config=nowhere)
    assert done.returncode == 0, done.stderr
    assert (config.parent / "pki" / "ca.pem").exists()


@pytest.mark.parametrize("how", ["environment", "-f"])
def test_paths_are_relative_to_the_config_file(
    inv: Inv, config: Path, tmp_path: Path, how: str
) -> None:
    there = tmp_path / "elsewhere"
    there.mkdir()
    name = os.path.relpath(config, there)
    done = (
        inv("gen-ca", config=name, cwd=there)
        if how == "environment"
        else inv("-f", name, "gen-ca", cwd=there)
    )
    assert done.returncode == 0, done.stderr
    assert (config.parent / "pki" / "ca-key.pem").exists()
    assert list(there.iterdir()) == []


GOOD = (
    "cluster: {name: here, version: 3.6.14}\nmembers: [{name: a, address: 192.0.2.1}]\n"
)


def test_nearest_etcdops_config_is_found_in_parent_directories(
    inv: Inv, tmp_path: Path
) -> None:
    project = tmp_path / "project"
    deep = project / "a/b"
    deep.mkdir(parents=True)
    (project / "config.yaml").write_text(GOOD)
    # This one belongs to a different program.
    (deep / "config.yaml").write_text("theme: dark\nport: 80\nauth: none\n")
    done = inv("gen-ca", cwd=deep)
    assert done.returncode == 0, done.stderr
    assert (project / "pki/ca.pem").exists()


@pytest.mark.parametrize(
    "content",
    [
        b"cluster: {name: b}\nmember: []\n",
        GOOD.encode("utf-16"),
        b"ssh: {user: ops}\nrelease: {archive: etcd.tar.gz}\n",  # as before adopt
        b'{"shh": {"user": "ops"}, "release": {}}',
        b"ssh: {user: ops\n",
        b"# to be adopted\n",
        None,
    ],
)
def test_invalid_local_config_does_not_fall_back_to_a_parent(
    tmp_path: Path, content: bytes | None, monkeypatch: pytest.MonkeyPatch
) -> None:
    (tmp_path / "config.yaml").write_text(GOOD)
    path = tmp_path / "prod/config.yaml"
    path.parent.mkdir()
    if content:
        path.write_bytes(content)
    else:
        path.symlink_to("/mnt/not/mounted")
    monkeypatch.chdir(path.parent)
    monkeypatch.delenv("ETCDOPS_CONFIG", raising=False)
    assert config_path(None) == path


@pytest.mark.parametrize(
    ("command", "says"),
    [
        ("add-member 192.0.2.4 192.0.2.5 192.0.2.6", "one member at a time"),
        ("config cluster.data_dir /srv/etcd/", "without the trailing slash"),
    ],
)
def test_usage_error_names_the_mistake(
    inv: Inv, config: Path, command: str, says: str
) -> None:
    done = inv(*command.split(), config=config)
    assert done.returncode == 2 and says in done.stderr


@pytest.mark.parametrize("task", ["init", "adopt"])
def test_too_many_hosts_are_refused_at_once(
    inv: Inv, tmp_path: Path, task: str
) -> None:
    hosts = [f"192.0.2.{number}" for number in range(1, 40)]
    done = inv(task, *hosts, cwd=tmp_path)
    assert done.returncode == 2 and "at most 32 members" in done.stderr
    assert not (tmp_path / "config.yaml").exists()


def test_init_overwrites_only_the_unmodified_practice_config(
    inv: Inv, tmp_path: Path
) -> None:
    practice = (ROOT / "config.yaml").read_bytes()
    path = tmp_path / "config.yaml"
    assert inv("init", "10.0.0.11", "10.0.0.12", cwd=tmp_path).returncode == 0
    assert "10.0.0.12" in path.read_text()
    assert inv("init", "10.0.0.13", cwd=tmp_path).returncode == 3
    path.write_bytes(practice)
    assert inv("init", "10.0.0.13", cwd=tmp_path).returncode == 0
    assert "10.0.0.13" in path.read_text()
    path.write_bytes(practice + b"# mine\n")
    assert inv("init", "10.0.0.14", cwd=tmp_path).returncode == 3
    below = tmp_path / "prod"
    below.mkdir()
    assert inv("init", "10.0.0.15", cwd=below).returncode == 0
    assert "10.0.0.15" in (below / "config.yaml").read_text()


def test_optional_positional_argument_is_parsed(inv: Inv, config: Path) -> None:
    assert inv("history", config=config).returncode == 0
    for words in (
        ["latest"],
        ["--which=latest"],
        ["--calls", "latest"],
        ["latest", "--calls"],
    ):
        done = inv("history", *words, config=config)
        expected = "error: no recorded run matches latest; to list them: inv history\n"
        assert (done.returncode, done.stderr) == (2, expected), words
    assert "Usage: inv" in inv("history", "--help", config=config).stdout
    assert inv("history", "--hlep", config=config).returncode == 2
    assert inv("history", "one", "two", config=config).stderr.startswith(
        "error: unexpected argument 'two'"
    )


@pytest.mark.parametrize("task", ["rotate-certs", "rotate-ca"])
def test_a_plain_http_cluster_has_nothing_to_rotate(
    inv: Inv, config: Path, task: str
) -> None:
    """Exit code 2 shows that no host was contacted, which would give 4 here."""
    config.write_text(
        config.read_text().replace("version: 3.6.14", "version: 3.6.14, tls: false")
    )
    done = inv(task, config=config)
    assert done.returncode == 2
    assert (
        "cluster.tls is false, and a plain-http cluster has no certificates; for a"
        " running cluster: inv enable-tls" in done.stderr
    )


def test_commands_in_flag_help_include_the_config_flag(inv: Inv, config: Path) -> None:
    done = inv("-f", str(config), "deploy", "--help")
    assert "Run inv -f " in " ".join(done.stdout.split())


def test_etcdctl_subcommand_suggests_the_equivalent_task(
    inv: Inv, nowhere: Path
) -> None:
    said = inv("member", "remove", "etcd03", config=nowhere).stderr
    assert said.startswith("error: unknown task 'member'; did you mean remove-member?")
