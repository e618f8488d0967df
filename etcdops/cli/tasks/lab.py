"""The ``lab.*`` tasks, which manage practice hosts on the control machine."""

from etcdops.cli.task import Run, task
from etcdops.task_spec import ANY_RUNTIME, Group

ENGINE = (
    "The container engine for a new lab: nspawn, podman or docker (default: the first"
    " of these that you can use)."
)
# The decorator for a task that acts on one lab host.
host_task = task(
    group=Group.LAB,
    lock=False,
    runtimes=ANY_RUNTIME,
    help={"name": "The host, such as etcd02."},
)


@task(
    group=Group.LAB,
    lock=False,
    runtimes=ANY_RUNTIME,
    help={
        "hosts": "The number of hosts, from 1 to 99 (default: 3).",
        "release": (
            "The Debian release for new hosts, or a list to cycle through, such as"
            " bullseye,bookworm,trixie (default: bookworm, or this machine's release"
            " with nspawn on Debian)."
        ),
        "plain": (
            "With nspawn: make every new host a stock Debian install, instead of"
            " including hardened and lived-in (customized) hosts."
        ),
        "engine": ENGINE,
    },
)
def up(
    run: Run, hosts: int = 3, release: str = "", plain: bool = False, engine: str = ""
) -> None:
    """Start practice hosts on this machine.

        inv lab.up
        inv lab.up --hosts=5

    The hosts are Debian containers with systemd and sshd, named etcd01, etcd02
    and so on. They run under Podman or Docker. For root on Debian or Ubuntu, they
    run under systemd-nspawn, which is installed with apt. Writes lab/config.yaml,
    so that you can then run:

        inv -f lab/config.yaml deploy
    """
    from etcdops.tasks.lab.lab_tasks import up

    up(run, hosts, release, plain=plain, engine=engine)


@task(group=Group.LAB, lock=False, destructive=True, runtimes=ANY_RUNTIME)
def down(run: Run) -> None:
    """Delete the lab's hosts and everything on them.

        inv lab.down

    To create new hosts, run inv lab.up.
    """
    from etcdops.tasks.lab.lab_tasks import down

    down(run)


@task("json", group=Group.LAB, runtimes=ANY_RUNTIME, read_only=True)
def status(run: Run) -> None:
    """Show which lab hosts are on, off or disconnected.

        inv lab.status

    For the status of the cluster on them, run inv -f lab/config.yaml status.
    """
    from etcdops.tasks.lab.lab_tasks import status

    status(run)


@task(group=Group.START, lock=False, runtimes=ANY_RUNTIME, help={"engine": ENGINE})
def demo(run: Run, engine: str = "") -> None:
    """Try everything: lab hosts, a cluster, keys, a backup.

        inv lab.demo

    To delete the hosts afterward, run inv lab.down.
    """
    from etcdops.tasks.lab.lab_tasks import demo

    demo(run, engine)


@host_task
def off(run: Run, name: str) -> None:
    """Power off a lab host abruptly.

        inv lab.off etcd02

    To start it again, run inv lab.on.
    """
    from etcdops.tasks.lab.lab_tasks import off

    off(run, name)


@host_task
def on(run: Run, name: str) -> None:
    """Power on a lab host.

        inv lab.on etcd02

    This undoes inv lab.off.
    """
    from etcdops.tasks.lab.lab_tasks import on

    on(run, name)


@host_task
def cut(run: Run, name: str) -> None:
    """Disconnect a lab host from the network.

        inv lab.cut etcd02

    To reconnect it, run inv lab.heal.
    """
    from etcdops.tasks.lab.lab_tasks import cut

    cut(run, name)


@host_task
def heal(run: Run, name: str) -> None:
    """Reconnect a lab host to the network.

        inv lab.heal etcd02

    This undoes inv lab.cut.
    """
    from etcdops.tasks.lab.lab_tasks import heal

    heal(run, name)


@task(group=Group.LAB, lock=False, runtimes=ANY_RUNTIME)
def box(run: Run) -> None:
    """Build a Vagrant box for libvirt (needs root).

        inv lab.box

    Writes a Debian 12 box to etcd-lab.box next to the Vagrantfile, which then
    uses it. The build requires Debian or Ubuntu on x86_64, and installs its tools
    with apt.
    """
    from etcdops.tasks.lab.box import box

    box(run)
