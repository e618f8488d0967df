"""Paths on the control machine and on the hosts.

docs/hosts.md describes the file layout of a host.
"""

import os
import stat
import sys
import sysconfig
from pathlib import Path

from etcdops import program_name

PACKAGE = Path(__file__).resolve().parent
# A wheel ships files/ and templates/ inside the package.
IS_INSTALLED = (PACKAGE / "files").is_dir()
# dev.bundle adds this marker to the single-file executable.
IS_BUNDLED = (PACKAGE / "BUNDLED").exists()
ROOT = PACKAGE if IS_INSTALLED else PACKAGE.parent  # contains files/ and templates/
FILES = ROOT / "files"
TEMPLATES = ROOT / "templates"
# The default project directory, used if no config.yaml is specified or found in the
# current directory or its parents.
PROJECT = (
    Path.cwd() if IS_INSTALLED or program_name.NAME == program_name.INSTALLED else ROOT
)
LAB = PROJECT / "lab"  # the lab's key, known hosts and config.yaml

USER = "etcd"
ACCOUNTS_FILE = "/etc/passwd"
UNPACK_DIR = "/opt"  # where apply.sh unpacks the uploaded archive
CONF_DIR = "/etc/etcd"
CONF = f"{CONF_DIR}/etcd.conf"
# Kept off the data disk so that it survives the loss of that disk.
IDENTITY = f"{CONF_DIR}/identity.json"
ADOPTED = f"{CONF_DIR}/adopted.conf"  # written by `inv adopt`, removed by `inv deploy`
TAKEN_OVER = f"{CONF_DIR}/adopted/adopted.conf"  # where `inv deploy` moves ADOPTED
WRITTEN = f"{CONF_DIR}/written.sha256"  # digests of the files that etcdops wrote
# The version of the project directory that the host last received; see lock.sh.
RECEIVED = f"{CONF_DIR}/received.json"
# The files that the member last started with, while it has pending settings.
PREVIOUS_SETTINGS = f"{CONF_DIR}/previous-settings.json"
# The unit's ExecStartPost. It runs as root ("+"), and cannot fail the start ("-").
DELETE_PREVIOUS_SETTINGS = f"-+/bin/rm -f {PREVIOUS_SETTINGS}"
SSL_DIR = f"{CONF_DIR}/ssl"
CLIENT_CA = f"{SSL_DIR}/ca.pem"
# Exists if CLIENT_CA predates the takeover, so that applications may use it too.
INHERITED_CA = f"{CONF_DIR}/adopted{CLIENT_CA}"
PEER_CA = f"{SSL_DIR}/peer-ca.pem"
# Identifies the CAs in both files above. It is loaded into etcd's environment.
TRUST = f"{SSL_DIR}/trust.env"
# etcd reads this CRL on every TLS handshake, and rejects all clients if it is missing.
REVOKED = f"{SSL_DIR}/revoked.crl"
SERVER = f"{SSL_DIR}/server.pem"
SERVER_KEY = f"{SSL_DIR}/server-key.pem"
CLIENT = f"{SSL_DIR}/client.pem"
CLIENT_KEY = f"{SSL_DIR}/client-key.pem"
PEER = f"{SSL_DIR}/peer.pem"
PEER_KEY = f"{SSL_DIR}/peer-key.pem"

UNITS = "/etc/systemd/system"
# `systemctl enable` links a timer into this directory.
ENABLED_TIMERS = f"{UNITS}/timers.target.wants"
SERVICE = "etcd.service"
UNIT = f"{UNITS}/{SERVICE}"
DROP_INS = f"{UNIT}.d"
# Only in adopted clusters. The "zz" prefix makes systemd read this drop-in last.
GUARD = f"{DROP_INS}/zz-etcdops.conf"
# Used only if config.yaml sets `data_dir`; see data-folder.sh.
MOUNT = f"{UNITS}/var-lib-etcd.mount"

LIBRARY = "/usr/local/lib/etcdops"
BACKUP = f"{LIBRARY}/backup"  # run by the service and timer below
BACKUP_SERVICE = f"{UNITS}/etcdops-backup.service"
BACKUP_TIMER = f"{UNITS}/etcdops-backup.timer"
NOTIFY = f"{LIBRARY}/notify"  # contains the `notify` secrets from config.yaml
NOTIFY_SERVICE = f"{UNITS}/etcdops-notify.service"  # runs NOTIFY if a backup fails
BACKUP_ENABLED = f"{ENABLED_TIMERS}/etcdops-backup.timer"
BACKUP_FILES = (
    BACKUP,
    NOTIFY,
    NOTIFY_SERVICE,
    BACKUP_SERVICE,
    BACKUP_TIMER,
    BACKUP_ENABLED,
)
METRICS = f"{LIBRARY}/metrics"  # run by the service and timer below
METRICS_SERVICE = f"{UNITS}/etcdops-metrics.service"
METRICS_TIMER = f"{UNITS}/etcdops-metrics.timer"
METRICS_FILES = (METRICS, METRICS_SERVICE, METRICS_TIMER)
# The files of each timer, keyed by the task that installs them.
TIMER_FILES = {"snapshot.schedule": BACKUP_FILES, "export-metrics": METRICS_FILES}
TIMES = f"{LIBRARY}/times"  # run by the service and timer below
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
# Used only if config.yaml sets `wal_dir`; see wal-folder.sh.
LINKED_WAL_DIR = f"{DATA_DIR}/member/log/wal"
# etcd does not start while this file exists. It contains the ID of a restore.
RESTORING = f"{STATE_DIR}/restoring"
RECOVERY = "recover"  # the content of RESTORING while `inv recover` saves member data

RELEASES = "/opt/etcd"  # one directory per version
CURRENT = f"{RELEASES}/current"  # a symlink that an upgrade switches
BIN_DIR = "/usr/local/bin"
BINARIES = ("etcd", "etcdctl", "etcdutl")

CLIENT_PORT = 2379
PEER_PORT = 2380
METRICS_PORT = 2381  # on loopback


def script(name: str) -> Path:
    """Return the path of a script such as 'apply.sh'.

    File names are unique across the subdirectories of files/.
    """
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
    """Return whether the single-file executable is under a world-writable directory.

    In a directory such as /tmp, a reboot may delete the file, and any user could then
    put a different program at its path.
    """
    if not IS_BUNDLED:
        return False
    directories = {*program().parents, *program().resolve().parents}
    return any(path.stat().st_mode & stat.S_IWOTH for path in directories)


def is_program_of_another_user() -> bool:
    """Return whether a non-root user other than us owns part of the program's path."""
    files = (program(), program().resolve())
    owners = {path.lstat().st_uid for file in files for path in (file, *file.parents)}
    return not owners <= {0, os.geteuid()}
