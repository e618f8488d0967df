"""The lab.* tasks, which manage practice hosts and run a demonstration on them."""

import os
import re
import shlex
from collections.abc import Sequence
from datetime import UTC, datetime

from etcdops import atomic_file, local_files, paths
from etcdops.atomic_file import NewFile
from etcdops.config.load import load_config
from etcdops.errors import Refused
from etcdops.program_name import remember_config
from etcdops.recovery.repository.repository import Repository
from etcdops.recovery.repository.timeline_switch import start_timeline
from etcdops.remote.runs.run import Run
from etcdops.remote.runs.upkeep_record import UpkeepRecord
from etcdops.task_spec import BUILT_IN
from etcdops.tasks.backup.backup import backup
from etcdops.tasks.backup.verify_backup import verify
from etcdops.tasks.deploy import deploy
from etcdops.tasks.keys import key_tasks
from etcdops.tasks.lab import archives
from etcdops.tasks.lab.choose_engine import choose_engine
from etcdops.tasks.lab.engine import LabHost
from etcdops.tasks.lab.host_kind import KINDS
from etcdops.tasks.lab.lab import Lab, config_text
from etcdops.tasks.status import status as health

CONFIG = paths.LAB / "config.yaml"
COLUMNS = ("name", "address", "power", "release", "kind")  # ``LabHost`` attributes


def open_lab(run: Run, engine: str = "") -> Lab:
    """Return this project's lab, which reports its progress through ``run``.

    ``engine`` is an engine name, or '' to choose one automatically.
    """
    if local_files.exists(paths.LAB) and not os.access(paths.LAB, os.W_OK):
        raise Refused(
            f"{paths.LAB} belongs to another user, such as root, who created this lab",
            kind="lab-of-other-user",
            hint=(
                "run the same command with sudo; or delete that lab:"
                f" `sudo inv lab.down`; `sudo rm -r {shlex.quote(str(paths.LAB))}`"
            ),
        )
    return Lab(paths.LAB, run.ui.line, choose_engine(engine))


def up(
    run: Run, count: int, releases: str, *, plain: bool = False, engine: str = ""
) -> None:
    """Start ``count`` hosts, and write a config.yaml for them if the lab is new.

    The file is also written if it is missing. ``releases`` is a comma-separated list of
    Debian code names.
    """
    lab = open_lab(run, engine)
    hosts = _up(run, lab, count, re.findall(r"[^\s,]+", releases), plain=plain)
    run.ui.result(f"to log in to {hosts[0].name}: `{_sudo_prefix()}{lab.login}`")
    run.ui.result(f"to use these hosts: `{_command('deploy')}`")
    listed = load_config(CONFIG).names
    for host in hosts:
        if host.name not in listed:
            add = _command(f"add-member {host.name} {_member_options(host)}")
            run.ui.result(f"{host.name} is not in this file; `{add}`")


def _member_options(host: LabHost) -> str:
    """Return the add-member options that specify how to reach ``host``."""
    options = f"--address={host.address}"
    if host.is_forwarded:
        address, port = host.sshd
        options += f" --ssh={address}:{port}"
    return options


def _sudo_prefix() -> str:
    """Return the prefix for suggested commands: "sudo " if this run uses sudo.

    In that case, the files in lab/ belong to root.
    """
    return "sudo " if "SUDO_USER" in os.environ and os.geteuid() == 0 else ""


def _command(task: str) -> str:
    """Return the command line that runs ``task`` on the lab's cluster.

    It uses -f because sudo does not pass on ETCDOPS_CONFIG.
    """
    return f"{_sudo_prefix()}inv -f {shlex.quote(str(CONFIG))} {task}"


def _up(
    run: Run, lab: Lab, count: int, releases: Sequence[str] = (), *, plain: bool = False
) -> Sequence[LabHost]:
    run.ui.step(f"Start the lab with {lab.engine.name}")
    is_new_lab = not lab.status()
    hosts = lab.up(count, releases, ["plain"] if plain else KINDS)
    if is_new_lab or not local_files.exists(CONFIG):
        _write_config(run, hosts[:count])
    # Upkeep errors from an earlier lab would make status, and thus the demo, fail.
    if is_new_lab:
        UpkeepRecord.path(load_config(CONFIG)).unlink(missing_ok=True)
    for host in hosts:
        run.ui.result("  ".join(_row(host).values()))
    return hosts


def _row(host: LabHost) -> dict[str, str]:
    return {column: getattr(host, column) for column in COLUMNS}


def status(run: Run) -> None:
    rows = [_row(host) for host in open_lab(run).status()]

    def show() -> None:
        if rows:
            run.ui.table(("host", *COLUMNS[1:]), [tuple(row.values()) for row in rows])
        else:
            run.ui.result("the lab is down: there are no hosts; `inv lab.up`")

    run.emit(rows, show)


def down(run: Run) -> None:
    open_lab(run).down()
    run.ui.result("deleted the hosts; the image and the lab/ directory are kept")


def off(run: Run, name: str) -> None:
    open_lab(run).off(name)
    run.ui.result(f"{name} is off; to start it again: `inv lab.on {name}`")


def on(run: Run, name: str) -> None:
    open_lab(run).on(name)
    run.ui.result(f"{name} is on and responding")


def cut(run: Run, name: str) -> None:
    open_lab(run).cut(name)
    run.ui.result(
        f"{name} is running but disconnected from the network; to reconnect it:"
        f" `inv lab.heal {name}`"
    )


def heal(run: Run, name: str) -> None:
    open_lab(run).heal(name)
    run.ui.result(f"{name} is connected to the network again")


def demo(run: Run, engine: str = "") -> None:
    """Run a demonstration that ends with a working cluster and a verified backup.

    It starts the hosts, deploys a cluster, writes and reads a key, and takes and
    verifies a backup. Each step uses the regular task.
    """
    lab = open_lab(run, engine)
    if owner := lab.other_owner:
        raise Refused(
            f"the lab on this machine, and the cluster on it, belong to {owner}",
            hint=(
                "run this command there; or delete these hosts: `inv lab.down`; then"
                " run it here again"
            ),
            kind="lab-of-other-checkout",
        )
    _up(run, lab, 3)
    remember_config(str(CONFIG))  # so that suggested commands use this config
    cluster = Run(CONFIG, run.ui, command=run.command, task=BUILT_IN["deploy"])
    with cluster.locked_operation("lab.demo"):
        if deploy.deploy(cluster):
            # The store may have backups of an earlier lab, so start a new timeline.
            start_timeline(Repository(cluster), "lab.demo")
        cluster.ui.step("Write a key and read it back")
        key_tasks.put(cluster, "/demo/hello", "world")
        key_tasks.get_all(cluster, "/demo/")
        backup(cluster)
        verify(cluster, "latest", with_drill=True)
        # Run status last: it fails while all backups are from an earlier lab.
        health.status(cluster)
    run.ui.result(
        f"to try the cluster: `{_command('status')}`; to delete it:"
        f" `{_sudo_prefix()}inv lab.down`"
    )


def _write_config(run: Run, hosts: Sequence[LabHost]) -> None:
    run.ui.step("Get the newest prebuilt etcd")
    version, archive = archives.newest(run.ui.line)
    run.ui.line(f"etcd {version}")
    text = config_text(hosts, version, archive)
    _replace_config(run, text.encode())


def _replace_config(run: Run, content: bytes) -> None:
    """Write config.yaml, first setting the old file aside if the user edited it."""
    original = CONFIG.with_name(".config.yaml.original")
    generated = (
        {content, original.read_bytes()} if local_files.exists(original) else {content}
    )
    if local_files.exists(CONFIG) and CONFIG.read_bytes() not in generated:
        saved_path = CONFIG.with_name(
            f"config.yaml.before-{datetime.now(UTC):%Y%m%dT%H%M%SZ}"
        )
        atomic_file.move(CONFIG, saved_path)
        run.ui.warn(
            f"writing a new {CONFIG} for the new hosts; the edited one is kept as"
            f" {saved_path.name}"
        )
    atomic_file.write([NewFile(path, content, 0o644) for path in (CONFIG, original)])
