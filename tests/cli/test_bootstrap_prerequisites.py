"""./inv on machines without Python, its venv module, a home directory or file modes."""

import pytest

from tests.support.machine import REAL, SET_UP, UV, Machine


def test_broken_uv_falls_back_to_pip(debian: Machine) -> None:
    """pyenv installs a shim for a command that only a different Python provides."""
    debian.put("uv", "exit 127")
    (debian.state / "python3-venv").touch()
    assert debian.inv("x") == (0, "x\n", SET_UP)
    install, verify, _, _ = debian.said("pip install")
    assert verify.endswith("requirements/verify.lock")
    assert install.endswith(f"--no-deps --require-hashes -r {debian.lock}")
    assert debian.said("apt-get") == []


def test_root_on_debian_installs_the_venv_module(debian: Machine) -> None:
    assert debian.inv("x") == (0, "x\n", f"{SET_UP}==> Install python3-venv\n")
    (call,) = debian.said("apt-get")
    assert call.startswith("apt-get install -y ")
    assert " python3-venv " in call
    assert call.endswith("noninteractive")
    assert len(debian.said("pip install")) == 4


def test_missing_package_lists_are_downloaded(debian: Machine) -> None:
    (debian.state / "lists").unlink()
    assert debian.inv("x")[:2] == (0, "x\n")
    assert [line.split()[1] for line in debian.said("apt-get")] == [
        "install",
        "update",
        "install",
    ]


def test_non_root_user_on_debian_is_shown_the_install_command(debian: Machine) -> None:
    debian.put("id", "echo 1000")
    status, out, err = debian.inv("x")
    assert (status, out) == (2, "")
    assert (
        "'sudo apt-get install -y --no-install-recommends python3-venv'"
        in err.splitlines()[-1]
    )
    assert debian.said("apt-get") == []


def test_apt_get_failure_is_reported(debian: Machine) -> None:
    debian.put("apt-get", "exit 100")
    status, out, err = debian.inv("x")
    assert (status, out) == (2, "")
    assert err.splitlines()[-1].startswith("error: 'apt-get install -y ")


def test_missing_venv_module_is_reported_without_apt_get(debian: Machine) -> None:
    (debian.bin / "apt-get").unlink()
    status, out, err = debian.inv("x")
    assert (status, out) == (2, "")
    assert err.splitlines()[-1].startswith("error: python3 lacks its venv module")


OLD = 'case "$2" in *python_version*) echo 3.14.2 ;; esac'
MAC_WITHOUT_TOOLS = (
    "echo 'xcode-select: note: No developer tools were found, requesting install.' >&2;"
    " exit 1"
)


@pytest.mark.parametrize(
    ("python3", "has"),
    [(OLD, ", and python3 is 3.14.2"), (MAC_WITHOUT_TOOLS, ""), ("", "")],
    ids=["old", "mac without developer tools", "none"],
)
def test_missing_python_error_lists_install_commands(
    machine: Machine, python3: str, has: str
) -> None:
    machine.put("python3", python3)
    if not python3:
        (machine.bin / "python3").unlink()
    ways = "uv python install 3.15, brew install python@3.15, dnf install python3.15"
    said = (
        f"error: Python 3.15 or newer is needed{has}; to install it, type one of these:"
        f" {ways}\n"
    )
    assert machine.inv("x") == (2, "", said)
    assert not machine.venv.exists()


def test_a_newer_python_beside_an_old_one_is_found(machine: Machine) -> None:
    machine.put("python3", OLD)
    (machine.bin / "python3.15").symlink_to(REAL)
    assert machine.inv("x") == (0, "x\n", SET_UP)


TOO_NEW = """exec {real} -c "import sys
sys.version_info, sys.executable = (3, 16, 0), '$0'
$2"
"""


@pytest.mark.parametrize("source", ["installed", "uv"])
def test_python_with_wheels_is_preferred_to_a_newer_one(
    machine: Machine, source: str
) -> None:
    machine.put("python3", TOO_NEW)
    if source == "installed":
        (machine.bin / "python3.15").symlink_to(REAL)
    else:
        (machine.state / "downloads").touch()
    assert machine.inv("x") == (0, "x\n", SET_UP)
    assert f"--python {REAL} " in machine.said("uv venv")[0]


def test_python_without_wheels_is_the_last_resort(machine: Machine) -> None:
    machine.put("python3", TOO_NEW)
    (machine.state / "fails").touch()
    status, _, err = machine.inv("x")
    assert status == 2
    assert "wheels only for Python 3.15" in err
    (machine.state / "fails").unlink()
    assert machine.inv("x") == (0, "x\n", SET_UP)


def test_uv_without_python_is_enough(machine: Machine) -> None:
    (machine.bin / "python3").unlink()
    (machine.state / "downloads").touch()
    assert machine.inv("x") == (0, "x\n", SET_UP)
    assert (machine.venv / "bin" / "python").resolve() == REAL


@pytest.mark.parametrize("tool", ["chmod", "ln"])
def test_file_system_without_modes_or_links_is_reported(
    machine: Machine, tool: str
) -> None:
    """An example is a Windows drive mounted in WSL."""
    machine.put(tool, "echo 'Operation not permitted' >&2; exit 1")
    status, out, err = machine.inv("x")
    assert (status, out) == (2, "")
    (line,) = err.removeprefix(SET_UP).splitlines()
    assert line.startswith(
        f"error: the file system of {machine.root} has no file modes or links: move the"
        " project "
    )
    assert "metadata" in line


def test_windows_shell_error_suggests_wsl(machine: Machine) -> None:
    assert machine.inv("x", OS="Windows_NT") == (
        2,
        "",
        "error: this needs Linux or macOS: on Windows, run it in WSL\n",
    )


def test_unwritable_path_is_reported(machine: Machine) -> None:
    """This happens in a checkout that belongs to a different user.

    The test blocks the path with a directory, because root can write to any file.
    """
    (machine.root / ".venv.lock").mkdir()
    status, out, err = machine.inv("x")
    assert (status, out) == (2, "")
    assert err.startswith(f"error: {machine.root}/.venv.lock cannot be written: ")
    assert len(err.splitlines()) == 1


def test_venv_is_world_readable_despite_a_strict_umask(machine: Machine) -> None:
    command = f"umask 077; '{machine.root}/inv' x; umask"
    assert machine.inv("-c", command, program="/bin/sh")[:2] == (0, "x\n0077\n")
    for path in (
        machine.venv,
        machine.venv / "bin" / "inv",
        machine.venv / "requirements.lock",
    ):
        assert path.stat().st_mode & 0o044 == 0o044, path


@pytest.mark.parametrize("home", [None, "/nonexistent"])
def test_uv_cache_is_disabled_without_a_home_directory(
    machine: Machine, home: str | None
) -> None:
    machine.put("uv", f'echo "cache ${{UV_NO_CACHE:-is used}}" >>"$LOG"\n{UV}')
    machine.inv("x")
    assert set(machine.said("cache")) == {"cache is used"}
    machine.log.write_text("")
    machine.lock.write_text("# another\n")
    assert machine.inv("x", HOME=home) == (0, "x\n", SET_UP)
    assert set(machine.said("cache")) == {"cache 1"}
