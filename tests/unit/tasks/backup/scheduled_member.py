"""A fake member that runs backup.sh locally, with stubs for etcd's binaries."""

import hashlib
import os
import subprocess
from pathlib import Path

from etcdops.remote.hosts import backup_units

EVERY_S, OFFSET_S = 21600, 600
ETCDCTL = r"""#!/bin/sh
endpoint=own
case $1 in --endpoints=*) endpoint=${1#*=} ;; esac
while [ "${1#--}" != "$1" ]; do shift; done
echo "$endpoint $*" >>"$FAKE/asked"
[ "$endpoint" = own ] || { [ "$1" = get ] && [ -e "$FAKE/reachable" ]; exit; }
case "$*" in
'endpoint status'*) cat "$FAKE/status" ;;
'member list') cat "$FAKE/members" ;;
'get etcdops'*) cat "$FAKE/revision"; [ ! -e "$FAKE/then" ] || mv "$FAKE/then" "$FAKE/revision" ;;
'get '*) echo '"Count" : 7' ;;
'snapshot save'*) shift 2; [ ! -e "$FAKE/broken" ] || { echo '{"level":"warn"}'; echo 'Error: rpc error' ; exit 1; }
    cp "$FAKE/snapshot" "$1"; [ ! -e "$FAKE/restored" ] || mv "$FAKE/restored" "$FAKE/status" ;;
*) exit 64 ;;
esac
"""
ETCDUTL = """#!/bin/sh
cat "$FAKE/found"
"""
STAT = """#!/bin/sh
case $* in
'-c %d /var/lib/etcd') echo "$FAKE_DISK" ;;
'-L -c %d /var/lib/etcd/default.etcd/member/wal') echo "$FAKE_LOG_DISK" ;;
-f*) cat "$FAKE/room" ;;
*) exec /usr/bin/stat "$@" ;;
esac
"""
IDS = (0xA0, 0xB0, 0xFFFFFFFFFFFFFFF0)


def snapshot(pages: int = 4) -> bytes:
    content = bytes(range(256)) * 2 * pages
    return content + hashlib.sha256(content).digest()


class Member:
    """A member's host, with a backup directory and stubs whose output the test sets."""

    def __init__(self, place: Path, number: int = 0, leader: int | None = 0) -> None:
        self.place, self.number = place, number
        self.dir = place / "backups"
        for directory in (place / "bin", self.dir):
            directory.mkdir()
        self.program("etcdctl", ETCDCTL)
        self.program("etcdutl", ETCDUTL)
        self.program(
            "date",
            '#!/bin/sh\n[ "$*" != +%s ] || { cat "$FAKE/now"; exit; }\nexec /bin/date'
            ' "$@"\n',
        )
        self.program("stat", STAT)
        self.env: dict[str, str] = {"FAKE_DISK": "another"}
        self.at(0)
        self.set_answer("room", "1000000 * 4096\n")
        self.set_answer(
            "status", status(IDS[number], IDS[leader] if leader is not None else 0)
        )
        self.set_answer("members", members())
        self.set_answer("revision", '"Revision" : 41\n')
        self.set_answer("found", '"Hash" : 1\n"Revision" : 42\n"Keys" : 9\n')
        (place / "snapshot").write_bytes(snapshot())

    def program(self, name: str, text: str) -> None:
        (self.place / "bin" / name).write_text(text)
        (self.place / "bin" / name).chmod(0o755)

    def set_answer(self, what: str, text: str) -> None:
        (self.place / what).write_text(text)

    def at(self, period: int, late: int = 0) -> None:
        """Set the clock to ``late`` seconds after the backup of ``period`` is due.

        Period 0 is the first member's turn.
        """
        self.set_answer("now", f"{OFFSET_S + (83_000 * 3 + period) * EVERY_S + late}\n")

    def run(self, shell: str = "sh") -> subprocess.CompletedProcess[str]:
        env = {
            "PATH": f"{self.place}/bin:{os.environ['PATH']}",
            "FAKE": str(self.place),
            "ETCDOPS_CLUSTER": "etcd-cluster",
            "ETCDOPS_DIR": str(self.dir),
            "ETCDOPS_KEEP": "2",
            "ETCDOPS_EVERY": str(EVERY_S),
            "ETCDOPS_OFFSET": str(OFFSET_S),
            "ETCDOPS_VERSION": "1.2.3",
            # client.sh normally reads these from the running process.
            "main_pid": "1",
            "environment": "ETCD_ADVERTISE_CLIENT_URLS=own",
            # The unit of an earlier etcdops release sets this.
            "ETCDCTL_ENDPOINTS": "https://192.0.2.99:2379",
            **self.env,
        }
        program = self.place / "backup"
        program.write_bytes(backup_units.program().content or b"")
        return subprocess.run(
            [shell, str(program)],
            env=env,
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            timeout=60,
        )

    def skips(self, *words: str) -> str:
        """Run the script, check that it skips the backup, and return its output.

        The output must contain each of ``words``.
        """
        done = self.run()
        assert (done.returncode, done.stderr, self.files()) == (0, "", [])
        assert all(word in done.stdout for word in words), done
        return done.stdout

    def fails(self, *words: str) -> str:
        before = self.files()
        done = self.run()
        assert done.returncode == 1, done
        assert all(word in done.stderr for word in words), done
        assert self.files() == before
        return done.stderr

    def backs_up(self) -> str:
        done = self.run()
        assert (done.returncode, done.stderr) == (0, ""), done
        return done.stdout

    def files(self) -> list[str]:
        return sorted(path.name for path in self.dir.iterdir())

    def add_backup(self, name: str) -> str:
        """Add the files of an earlier backup."""
        for kind in ("db", "json"):
            (self.dir / f"{name}.{kind}").write_text("")
        return name

    def asked(self) -> str:
        return (self.place / "asked").read_text()


def status(me: int, leader: int, errors: str = "", cluster: int = 0xC1) -> str:
    return (
        f'"ClusterID" : {cluster}\n"MemberID" : {me}\n"Revision" : 40\n"RaftTerm" :'
        f' 2\n"Version" : "3.6.16"\n"DBSize" : 2048\n"Leader" : {leader}\n"IsLearner" :'
        f' false\n"Errors" : [{errors}]\n'
    )


def members(*more: str, learner: int | None = None) -> str:
    lines = [
        f"{id_:x}, started, etcd0{number + 1}, https://192.0.2.{number}:2380,"
        f" https://192.0.2.{number}:2379, {'true' if number == learner else 'false'}"
        for number, id_ in enumerate(IDS)
    ]
    # etcd does not list the members in name order.
    return "\n".join([lines[2], *more, *lines[:2]]) + "\n"
