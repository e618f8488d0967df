"""The ``lab.*`` tasks, which manage practice hosts on the control machine."""

from __future__ import annotations

from etcdops.cli.task import Run, task

ENGINE = (
    "What runs the hosts of a new lab: nspawn, podman or docker [the first of these"
    " that you can use]"
)


@task(
    help={
        "hosts": "How many hosts, 1 to 99 [3]",
        "release": (
            "Debian release of new hosts, or several in turn: bullseye,bookworm,trixie"
            " [bookworm; with nspawn on Debian, that of this machine]"
        ),
        "plain": (
            "With nspawn: new hosts as Debian installs them, instead of also a hardened"
            " and a lived-in one"
        ),
        "engine": ENGINE,
    }
)
def up(
    run: Run, hosts: int = 3, release: str = "", plain: bool = False, engine: str = ""
) -> None:
    """Start practice hosts on this machine.

        inv lab.up
        inv lab.up --hosts=5

    They are Debian containers with systemd and sshd: etcd01, etcd02 and so on.
    Podman or Docker runs them. For root on Debian or Ubuntu, systemd-nspawn does,
    which is installed with apt. Writes lab/config.yaml. Then you can run
    inv -f lab/config.yaml deploy.
    """
    from etcdops.tasks.lab.lab_tasks import up

    up(run, hosts, release, plain=plain, engine=engine)


@task()
def down(run: Run) -> None:
    """Delete the lab's hosts and everything on them.

        inv lab.down

    inv lab.up makes new ones.
    """
    from etcdops.tasks.lab.lab_tasks import down

    down(run)


@task("json", read_only=True)
def status(run: Run) -> None:
    """Show which lab hosts are on, off or without network.

        inv lab.status

    For the cluster on them: inv -f lab/config.yaml status
    """
    from etcdops.tasks.lab.lab_tasks import status

    status(run)


@task(help={"engine": ENGINE})
def demo(run: Run, engine: str = "") -> None:
    """Try everything: lab hosts, a cluster, keys, a backup.

        inv lab.demo

    inv lab.down deletes the hosts again.
    """
    from etcdops.tasks.lab.lab_tasks import demo

    demo(run, engine)


@task(help={"name": "The host, such as etcd02"})
def off(run: Run, name: str) -> None:
    """Cut the power of a lab host.

        inv lab.off etcd02

    inv lab.on starts it again.
    """
    from etcdops.tasks.lab.lab_tasks import off

    off(run, name)


@task(help={"name": "The host, such as etcd02"})
def on(run: Run, name: str) -> None:
    """Power on a lab host.

        inv lab.on etcd02

    This undoes inv lab.off.
    """
    from etcdops.tasks.lab.lab_tasks import on

    on(run, name)


@task(help={"name": "The host, such as etcd02"})
def cut(run: Run, name: str) -> None:
    """Disconnect a lab host from the network.

        inv lab.cut etcd02

    inv lab.heal connects it again.
    """
    from etcdops.tasks.lab.lab_tasks import cut

    cut(run, name)


@task(help={"name": "The host, such as etcd02"})
def heal(run: Run, name: str) -> None:
    """Connect a lab host to the network again.

        inv lab.heal etcd02

    This undoes inv lab.cut.
    """
    from etcdops.tasks.lab.lab_tasks import heal

    heal(run, name)


@task()
def box(run: Run) -> None:
    """Build a Vagrant box for libvirt (needs root).

        inv lab.box

    It has Debian 12, and is written to etcd-lab.box beside the Vagrantfile, which
    then uses it. The build needs Debian or Ubuntu on x86_64, and installs its
    tools with apt.
    """
    from etcdops.tasks.lab.box import box

    box(run)
