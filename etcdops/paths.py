"""The paths on the control machine and on the hosts.

docs/hosts.md lists what is where on a host.
"""

from __future__ import annotations

import os
import stat
import sys
import sysconfig
from pathlib import Path

from etcdops import program_name

PACKAGE = Path(__file__).resolve().parent
# a wheel carries files/ and templates/ inside of the package
IS_INSTALLED = (PACKAGE / "files").is_dir()
# dev.bundle leaves this marker in the single-file executable
IS_BUNDLED = (PACKAGE / "BUNDLED").exists()
ROOT = PACKAGE if IS_INSTALLED else PACKAGE.parent  # of the checkout
FILES = ROOT / "files"
TEMPLATES = ROOT / "templates"
# Where config.yaml is if it is not named, and not in the current folder or above it
PROJECT = (
    Path.cwd() if IS_INSTALLED or program_name.NAME == program_name.INSTALLED else ROOT
)
LAB = PROJECT / "lab"  # the lab's key, known hosts and config.yaml

USER = "etcd"
ACCOUNTS_FILE = "/etc/passwd"
UNPACK_DIR = "/opt"  # apply.sh unpacks there what it is sent
CONF_DIR = "/etc/etcd"
CONF = f"{CONF_DIR}/etcd.conf"
# not on the data disk, with which it would be lost
IDENTITY = f"{CONF_DIR}/identity.json"
ADOPTED = f"{CONF_DIR}/adopted.conf"  # written by `inv adopt`, removed by `inv deploy`
TAKEN_OVER = f"{CONF_DIR}/adopted/adopted.conf"  # where `inv deploy` has put that
WRITTEN = f"{CONF_DIR}/written.sha256"  # the digests of the files that etcdops wrote
SSL_DIR = f"{CONF_DIR}/ssl"
CLIENT_CA = f"{SSL_DIR}/ca.pem"
PEER_CA = f"{SSL_DIR}/peer-ca.pem"
# names the CAs in both files, for the environment of etcd
TRUST = f"{SSL_DIR}/trust.env"
# etcd reads it at each handshake, and lets nobody in without it
REVOKED = f"{SSL_DIR}/revoked.crl"
SERVER = f"{SSL_DIR}/server.pem"
SERVER_KEY = f"{SSL_DIR}/server-key.pem"
CLIENT = f"{SSL_DIR}/client.pem"
CLIENT_KEY = f"{SSL_DIR}/client-key.pem"
PEER = f"{SSL_DIR}/peer.pem"
PEER_KEY = f"{SSL_DIR}/peer-key.pem"

UNITS = "/etc/systemd/system"
# `systemctl enable` puts a link to a timer there
ENABLED_TIMERS = f"{UNITS}/timers.target.wants"
SERVICE = "etcd.service"
UNIT = f"{UNITS}/{SERVICE}"
DROP_INS = f"{UNIT}.d"
# only for a member that was adopted; systemd reads it after the others
GUARD = f"{DROP_INS}/zz-etcdops.conf"
# only with `data_dir` in config.yaml; see data-folder.sh
MOUNT = f"{UNITS}/var-lib-etcd.mount"

LIBRARY = "/usr/local/lib/etcdops"
BACKUP = f"{LIBRARY}/backup"  # the program of the two units below
BACKUP_SERVICE = f"{UNITS}/etcdops-backup.service"
BACKUP_TIMER = f"{UNITS}/etcdops-backup.timer"
NOTIFY = f"{LIBRARY}/notify"  # has the secrets of `notify` in config.yaml
NOTIFY_SERVICE = f"{UNITS}/etcdops-notify.service"  # runs it when a backup has failed
BACKUP_ENABLED = f"{ENABLED_TIMERS}/etcdops-backup.timer"
BACKUP_FILES = (
    BACKUP,
    NOTIFY,
    NOTIFY_SERVICE,
    BACKUP_SERVICE,
    BACKUP_TIMER,
    BACKUP_ENABLED,
)
METRICS = f"{LIBRARY}/metrics"  # the program of the two units below
METRICS_SERVICE = f"{UNITS}/etcdops-metrics.service"
METRICS_TIMER = f"{UNITS}/etcdops-metrics.timer"
METRICS_FILES = (METRICS, METRICS_SERVICE, METRICS_TIMER)
# by the task that writes them
TIMER_FILES = {"snapshot.schedule": BACKUP_FILES, "export-metrics": METRICS_FILES}
TIMES = f"{LIBRARY}/times"  # the program of the two units below
TIMES_SERVICE = f"{UNITS}/etcdops-times.service"
TIMES_TIMER = f"{UNITS}/etcdops-times.timer"
TIMES_FILES = (
    TIMES,
    TIMES_SERVICE,
    TIMES_TIMER,
    f"{ENABLED_TIMERS}/etcdops-times.timer",
)

STATE_DIR = "/var/lib/etcd"
DATA_DIR = f"{STATE_DIR}/default.etcd"
WAL_DIR = f"{DATA_DIR}/member/wal"
# with `wal_dir` in config.yaml; see wal-folder.sh
LINKED_WAL_DIR = f"{DATA_DIR}/member/log/wal"
# etcd does not start while this exists; holds the id of a restore
RESTORING = f"{STATE_DIR}/restoring"
RECOVERY = "recover"  # its content while `inv recover` saves the data of a member

RELEASES = "/opt/etcd"  # one folder per version
CURRENT = f"{RELEASES}/current"  # a symlink, which an upgrade changes
BIN_DIR = "/usr/local/bin"
BINARIES = ("etcd", "etcdctl", "etcdutl")

CLIENT_PORT = 2379
PEER_PORT = 2380
METRICS_PORT = 2381  # on loopback


def script(name: str) -> Path:
    """A file in a folder of files/, such as 'apply.sh'. No two have the same name."""
    (path,) = FILES.glob(f"*/{name}")
    return path


def program() -> Path:
    """Return the checkout's ./inv, the installed command or the single file."""
    installed_script = Path(sysconfig.get_path("scripts"), program_name.INSTALLED)
    if not IS_INSTALLED:
        # After `pip install -e .`, the extras are in that environment, not in .venv.
        is_own_venv = Path(sys.prefix).resolve() == (ROOT / ".venv").resolve()
        return (
            installed_script
            if not is_own_venv and installed_script.exists()
            else ROOT / "inv"
        )
    invoked = Path(sys.argv[0]).absolute()
    if ".." in invoked.parts:  # the working directory may be moved later
        invoked = invoked.parent.resolve() / invoked.name
    return (
        invoked
        if IS_BUNDLED or invoked.name == program_name.INSTALLED
        else installed_script
    )


def is_program_in_shared_directory() -> bool:
    """Return whether the single-file executable is below a directory such as /tmp.

    Once the file is deleted there, as a reboot may do, any user can put a different
    program at its path.
    """
    if not IS_BUNDLED:
        return False
    directories = {*program().parents, *program().resolve().parents}
    return any(path.stat().st_mode & stat.S_IWOTH for path in directories)


def is_program_of_another_user() -> bool:
    """Return whether a user other than us and root owns part of the program's path."""
    files = (program(), program().resolve())
    owners = {path.lstat().st_uid for file in files for path in (file, *file.parents)}
    return not owners <= {0, os.geteuid()}
