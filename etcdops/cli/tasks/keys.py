"""Keys and values, and etcdctl for all the rest."""

from __future__ import annotations

from etcdops.cli.task import FLAGS, Run, end, task

HEX = "Read and print keys in hexadecimal; with --json also values."


@task(
    "json",
    help={
        "prefix": "Only keys that begin with this text [all]",
        "limit": "How many keys to list; 0 lists all [100]",
        "after": "Begin after this key, to get the next page",
        "count": "Print only how many there are.",
        "hex": HEX,
    },
)
def keys(
    run: Run,
    prefix: str = "",
    limit: int = 100,
    after: str = "",
    count: bool = False,
    hex: bool = False,
) -> None:
    """List the names of keys."""
    from etcdops.keys.key_tasks import count_keys, keys

    if count:
        count_keys(run, prefix, in_hex=hex)
    else:
        keys(run, prefix, limit, after, in_hex=hex)


@task(
    "json",
    help={
        "key": "The key",
        "prefix": "Print all keys that begin with KEY, and their values.",
        "revision": "As it was right after this revision [now]",
        "at": "As it was at this time: 14:31, or 10m for ten minutes ago",
        "hex": HEX,
    },
)
def get(
    run: Run,
    key: str,
    prefix: bool = False,
    revision: int = 0,
    hex: bool = False,
    at: str | None = None,
) -> None:
    """Print the value of a key: inv get /school/class/name."""
    if at is not None:
        from etcdops.past.past_keys import get_at

        get_at(run, key, at, revision, prefix=prefix, in_hex=hex)
        return
    from etcdops.keys import key_tasks

    get = key_tasks.get_all if prefix else key_tasks.get
    get(run, key, revision, in_hex=hex)


@task(
    "json",
    positional="value",
    help={
        "key": "The key",
        "value": "The value; - reads it from standard input, and so does < FILE",
        "ttl": "Let etcd delete the key after this time, such as 15m or 1h",
        "yes": FLAGS["yes"],
        "hex": HEX,
    },
)
def put(
    run: Run,
    key: str,
    value: str | None = None,
    hex: bool = False,
    ttl: str | None = None,
    yes: bool = False,
) -> None:
    """Write a key: inv put /school/class/name helios."""
    from etcdops.keys.key_tasks import put

    run.yes = yes  # not a flag of the task: it would take the lock of the cluster
    put(run, key, value, ttl, in_hex=hex)


@task(
    "json",
    help={
        "key": "The key",
        "prefix": (
            "Delete all keys that begin with KEY. Shows how many, and asks you first."
        ),
        "dry_run": FLAGS["dry_run"],
        "yes": FLAGS["yes"],
        "hex": HEX,
    },
)
def del_(
    run: Run,
    key: str,
    prefix: bool = False,
    dry_run: bool = False,
    yes: bool = False,
    hex: bool = False,
) -> None:
    """Delete a key: inv del /school/class/name."""
    from etcdops.keys.key_tasks import delete

    # not flags of the task: it would take the lock of the cluster
    run.dry_run = dry_run
    run.yes = yes
    delete(run, key, prefix=prefix, in_hex=hex)


@task(help={"prefix": "Only keys that begin with this text [all]"})
def watch(run: Run, prefix: str = "") -> None:
    """Show each change of the keys as it happens: inv watch /school/.

    Until Ctrl-C. Prints what etcdctl does: PUT or DELETE, the key, the value.
    """
    from etcdops.keys.etcdctl_task import watch

    end(watch(run, prefix))


@task(words=True)
def etcdctl(run: Run) -> None:
    """Run any etcdctl command: inv etcdctl member list.

    Runs it on the first host that answers, with the endpoints of all members and
    the certificates. The output and the exit code are those of etcdctl.
    """
    from etcdops.keys.etcdctl_task import etcdctl

    end(etcdctl(run))
