"""A private libvirtd whose machines are killed when it exits.

It runs in the namespaces of `tests.support.namespaces`, with an isolated network and
private directories mounted over those of a system-wide libvirtd. It also has its own
PID namespace, so the kernel kills all of its processes at once.
"""

import subprocess
import time
from pathlib import Path

CONF = {
    # The default console handler would require another daemon.
    "qemu.conf": (
        'stdio_handler = "file"\nuser = "root"\ngroup = "root"\nsecurity_driver ='
        ' "none"\n'
    ),
    "libvirtd.conf": (
        'auth_unix_ro = "none"\nauth_unix_rw = "none"\nunix_sock_rw_perms = "0700"\n'
    ),
}
# libvirtd needs this account, whatever user qemu.conf specifies. Debian's
# libvirt-daemon-system creates it, but would also start a system-wide libvirtd.
ACCOUNT = {
    "/etc/passwd": "libvirt-qemu:x:64055:64055::/var/lib/libvirt:/usr/sbin/nologin",
    "/etc/group": "libvirt-qemu:x:64055:",
}
FOLDERS = (
    "/etc/libvirt",
    "/var/lib/libvirt",
    "/var/log/libvirt",
    "/var/cache/libvirt",
    "/run/libvirt",
)
# The shell is PID 1 of the namespace: it reaps orphans, and must die with this process.
_CONTAINED = (
    *(
        "setpriv",
        "--pdeathsig",
        "KILL",
        "unshare",
        "--mount",
        "--pid",
        "--fork",
        "--kill-child",
        "--mount-proc",
    ),
    *("sh", "-c", '"$@" & wait', "sh"),
)


class Libvirt:
    """The daemon, with its state in ``directory``.

    Its bind mounts disappear with the mount namespace in which it was started.
    """

    def __init__(self, directory: Path, seconds: float = 60) -> None:
        for path in FOLDERS:
            ours = directory / path.replace("/", "-").strip("-")
            ours.mkdir(parents=True)
            Path(path).mkdir(parents=True, exist_ok=True)
            subprocess.run(["mount", "--bind", ours, path], check=True)
        for path, line in ACCOUNT.items():
            copy = directory / Path(path).name
            copy.write_text(f"{Path(path).read_text()}{line}\n")
            subprocess.run(["mount", "--bind", copy, path], check=True)
        for name, text in CONF.items():
            (Path("/etc/libvirt") / name).write_text(text)
        self._log = directory / "libvirtd.log"
        with self._log.open("w") as log:
            self._process = subprocess.Popen(
                [*_CONTAINED, "libvirtd", "--config", "/etc/libvirt/libvirtd.conf"],
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                start_new_session=True,
            )
        until = time.monotonic() + seconds
        while subprocess.run(
            ["virsh", "--connect", "qemu:///system", "version"], capture_output=True
        ).returncode:
            assert self._process.poll() is None, self._log.read_text()
            assert time.monotonic() < until, (
                "libvirtd does not answer",
                self._log.read_text(),
            )
            time.sleep(0.1)

    def domains(self) -> list[str]:
        """Return the names of all machines, whether running or not."""
        argv = ["virsh", "--connect", "qemu:///system", "list", "--all", "--name"]
        return subprocess.run(
            argv, capture_output=True, text=True, check=True, timeout=60
        ).stdout.split()

    def end(self) -> None:
        """Kill the daemon and everything that it started."""
        self._process.kill()
        self._process.wait(30)
