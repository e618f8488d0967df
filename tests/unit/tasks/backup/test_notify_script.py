"""notify.sh as installed on a host, with stubs that record how they are called."""

import subprocess
from pathlib import Path

import pytest

from etcdops import paths
from etcdops.remote.hosts import backup_units
from etcdops.tasks.backup.schedule import FIND_HTTP_CLIENT
from tests.support.builders.cluster_state import serving
from tests.unit.tasks.backup.schedule_config import config_with_schedule

pytestmark = pytest.mark.linux

URL = "https://h.example/SECRET"
JOURNAL = """it's "full": $(touch pwned) `id`\n  Größe: 100 % \\n"""
RECORD = (
    '#!/bin/sh\ncat >"$FAKE/{0}.stdin"; printf "%s\\n" "$@" >"$FAKE/{0}.arguments";'
    " exit {1}\n"
)


def notify(
    place: Path, event: str, caller: str, code: int = 0, **section: str
) -> subprocess.CompletedProcess[str]:
    """Run the script on a host that has only ``caller`` (curl, wget or '') for HTTP."""
    texts = {
        "journalctl": '#!/bin/sh\n[ "$1" = --sync ] || cat "$FAKE/journal"\n',
        "systemctl": "#!/bin/sh\n",
        "uname": "#!/bin/sh\necho etcd01\n",
        **({caller: RECORD.format(caller, code)} if caller else {}),
    }
    for name, text in texts.items():
        (place / name).write_text(text)
        (place / name).chmod(0o755)
    for name in ("cat", "sh", "tail", "timeout", "touch"):
        (place / name).symlink_to(f"/usr/bin/{name}")
    (place / "journal").write_text(JOURNAL)
    script, _ = backup_units.notifications(
        config_with_schedule(notify=section), serving("etcd01")
    )
    # The script contains secrets.
    assert (script.path, script.mode, script.owner) == (
        paths.NOTIFY,
        0o640,
        "root:etcd",
    )
    (place / "notify").write_bytes(script.content or b"")
    return subprocess.run(
        ["/bin/sh", "notify", event, *(["backup x"] if event == "success" else [])],
        cwd=place,
        env={"PATH": str(place), "FAKE": str(place), "ETCDOPS_CLUSTER": "prod"},
        capture_output=True,
        text=True,
        timeout=60,
    )


@pytest.mark.parametrize("caller", ["curl", "wget"])
@pytest.mark.parametrize(
    ("event", "url", "text"),
    [
        ("start", f"{URL}/start", ""),
        ("success", URL, "backup x"),
        (
            "fail",
            f"{URL}/fail",
            (
                "A scheduled backup of the etcd cluster prod failed on"
                f" etcd01:\n{JOURNAL.rstrip()}"
            ),
        ),
    ],
)
def test_url_is_called_without_the_secret_in_arguments(
    tmp_path: Path, caller: str, event: str, url: str, text: str
) -> None:
    done = notify(tmp_path, event, caller, url=URL)
    assert (done.returncode, done.stdout, done.stderr) == (0, "", "")
    arguments = (tmp_path / f"{caller}.arguments").read_text()
    assert text in arguments
    assert "SECRET" not in arguments
    assert url in (tmp_path / f"{caller}.stdin").read_text().replace('"', "").split()
    assert not (tmp_path / "pwned").exists()


def test_command_gets_a_failure_as_text(tmp_path: Path) -> None:
    command = """cat >"it's here"; echo "$0" """
    for event in ("start", "success"):
        (tmp_path / event).mkdir()
        assert notify(tmp_path / event, event, "", command=command).stdout == ""
    done = notify(tmp_path, "fail", "", command=command)
    assert (done.returncode, done.stderr) == (0, "")
    assert JOURNAL.rstrip() in (tmp_path / "it's here").read_text()


def test_unreachable_url_is_reported_without_its_secret(
    tmp_path: Path,
) -> None:
    done = notify(tmp_path, "success", "curl", code=28, url=URL)
    assert (done.returncode, done.stdout) == (
        0,
        "notify.url was not reached: exit code 28\n",
    )


@pytest.mark.parametrize(
    ("program", "works"), [("", False), ("exit 1", False), ("echo GNU Wget 1.21", True)]
)
def test_a_wget_that_cannot_read_the_url_does_not_count(
    tmp_path: Path, program: str, works: bool
) -> None:
    if program:
        (tmp_path / "wget").write_text(f"#!/bin/sh\n{program}\n")
        (tmp_path / "wget").chmod(0o755)
    argv = ["/bin/sh", "-c", FIND_HTTP_CLIENT]
    done = subprocess.run(
        argv, env={"PATH": str(tmp_path)}, capture_output=True, check=True, timeout=60
    )
    assert bool(done.stdout) == works
