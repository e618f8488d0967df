"""Tasks that read and write keys, and the ``etcdctl`` passthrough."""

from __future__ import annotations

from etcdops.cli.task import FLAGS, Run, exit_on_failure, task
from etcdops.errors import UsageError

HEX = "Read and print keys in hexadecimal; with --json also values."
NEEDS_SNAPSHOT = "needs --snapshot=FILE or --snapshot=latest"
FROM_SNAPSHOT = {
    "snapshot": "Read a file, a backup by its name, or latest [the cluster]",
    "encryption_config": "With --snapshot: the API server's file with its keys",
    "allow_damage": "With --snapshot: read what is readable in a damaged file.",
}


def _refuse_flags(reason: str, **flags: object) -> None:
    """Raise ``UsageError`` if any of these flags was given."""
    for name, value in flags.items():
        if value or value == "":
            raise UsageError(f"--{name.replace('_', '-')} {reason}")


@task(
    "json",
    read_only=True,
    help={
        "prefix": "Only keys that begin with this text [all]",
        "limit": "How many keys to list; 0 lists all [100]",
        "after": "Begin after this key, to get the next page",
        "count": "Print only how many there are.",
        **FROM_SNAPSHOT,
        "revision": "With --snapshot: as they were right after this revision",
        "namespace": "With --snapshot: list Kubernetes' objects in this namespace",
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
    snapshot: str | None = None,
    revision: int = 0,
    namespace: str | None = None,
    encryption_config: str | None = None,
    allow_damage: bool = False,
) -> None:
    """List the names of keys.

        inv keys /school/

    A snapshot file needs no cluster and no config.yaml:

        inv keys --snapshot=FILE --namespace=shop
    """
    if snapshot is not None:
        from etcdops.tasks.keys import snapshot_reader, snapshot_tasks

        source = snapshot_reader.Source(
            snapshot, revision, encryption_config, allow_damage
        )
        snapshot_tasks.keys(
            run, source, prefix, limit, after, namespace, only_count=count, in_hex=hex
        )
        return
    _refuse_flags(
        NEEDS_SNAPSHOT,
        revision=revision,
        namespace=namespace,
        encryption_config=encryption_config,
        allow_damage=allow_damage,
    )
    from etcdops.tasks.keys.key_tasks import count_keys, keys

    if count:
        count_keys(run, prefix, in_hex=hex)
    else:
        keys(run, prefix, limit, after, in_hex=hex)


@task(
    "json",
    read_only=True,
    help={
        "key": "The key",
        "prefix": "Print all keys that begin with KEY, and their values.",
        "revision": "As it was right after this revision [now]",
        "at": "As it was at this time: 14:31, or 10m for ten minutes ago",
        **FROM_SNAPSHOT,
        "object": "With --snapshot, in the place of KEY: print YAML of KIND/NAME",
        "namespace": "The namespace of --object; alone: print all of its objects",
        "hex": HEX,
    },
)
def get(
    run: Run,
    key: str,  # None with --namespace or --object: see cli/parser.py
    prefix: bool = False,
    revision: int = 0,
    hex: bool = False,
    at: str | None = None,
    snapshot: str | None = None,
    namespace: str | None = None,
    object: str | None = None,
    encryption_config: str | None = None,
    allow_damage: bool = False,
) -> None:
    """Print the value of a key: inv get /school/class/name.

        inv get /school/class/name
        inv get /school/ --prefix

    A snapshot file needs no cluster and no config.yaml. This prints an object of
    Kubernetes for kubectl apply:

        inv get --snapshot=FILE --namespace=shop --object=secret/db
    """
    if snapshot is not None:
        from etcdops.tasks.keys import snapshot_objects, snapshot_reader, snapshot_tasks

        _refuse_flags("does not work with --snapshot; use --revision", at=at)
        source = snapshot_reader.Source(
            snapshot, revision, encryption_config, allow_damage
        )
        if object is not None or namespace is not None:
            flag = "--namespace" if object is None else "--object"
            _refuse_flags(f"does not work with {flag}", key=key, prefix=prefix, hex=hex)
            if object is None:
                snapshot_objects.get_namespace(run, source, namespace or "")
            else:
                snapshot_objects.get_object(run, source, namespace or "", object)
            return
        read = snapshot_tasks.get_all if prefix else snapshot_tasks.get
        read(run, source, key, in_hex=hex)
        return
    _refuse_flags(
        NEEDS_SNAPSHOT,
        object=object,
        namespace=namespace,
        encryption_config=encryption_config,
        allow_damage=allow_damage,
    )
    if at is not None:
        from etcdops.tasks.keys.history.historical_keys import get_at

        get_at(run, key, at, revision, prefix=prefix, in_hex=hex)
        return
    from etcdops.tasks.keys import key_tasks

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
    """Write a key: inv put /school/class/name helios.

        inv put /school/class/name helios
        inv put /school/plan - < plan.json
        inv put /school/notice closed --ttl=1h

    A key or a value that begins with a dash stands after --.
    """
    from etcdops.tasks.keys.key_tasks import put

    run.yes = yes  # not declared in @task, which would take the cluster lock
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
    """Delete a key: inv del /school/class/name.

        inv del /school/class/name
        inv del /school/ --prefix

    inv restore-keys brings deleted keys back.
    """
    from etcdops.tasks.keys.key_tasks import delete

    # These flags are not declared in @task, which would take the cluster lock.
    run.dry_run = dry_run
    run.yes = yes
    delete(run, key, prefix=prefix, in_hex=hex)


@task(read_only=True, help={"prefix": "Only keys that begin with this text [all]"})
def watch(run: Run, prefix: str = "") -> None:
    """Show each change of the keys as it happens: inv watch /school/.

        inv watch /school/

    Until Ctrl-C. Prints what etcdctl does: PUT or DELETE, the key, the value.
    """
    from etcdops.tasks.keys.etcdctl_task import watch

    exit_on_failure(watch(run, prefix))


@task(words=True)
def etcdctl(run: Run) -> None:
    r"""Run any etcdctl command: inv etcdctl member list.

        inv etcdctl member list

    Runs it on the first host that answers, with the endpoints of all members and
    the certificates. The output and the exit code are those of etcdctl.

    To use an etcdctl of your own, give it the certificates in the cluster's folder,
    and an address that inv members shows:

        etcdctl --cacert=pki/ca.pem --cert=pki/client.pem --key=pki/client-key.pem \
            --endpoints=https://10.0.0.11:2379 member list

    Another machine gets its own certificate, and the variables for etcdctl in
    pki/clients/laptop/etcd.env:

        inv client.add laptop /school/ --for=env
    """
    from etcdops.tasks.keys.etcdctl_task import etcdctl

    exit_on_failure(etcdctl(run))
