"""``init --of-cluster``: create the project directory for a copy of another cluster.

The copy inherits the original's etcd settings, except those that may point to the
original. It has its own hosts, CAs and store, and only reads from the original's store.
"""

import re
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any

from etcdops import gitignore
from etcdops.config.edit_config import Draft
from etcdops.config.load import parse_config
from etcdops.config.settings import (
    LISTEN_SETTINGS,
    LOOPBACK,
    PLAIN_UNIT_KEYS,
    ClusterSection,
    Config,
    Member,
    listeners,
)
from etcdops.config.types import LOCAL_ADDRESSES
from etcdops.errors import UsageError
from etcdops.remote.runs.run import Run
from etcdops.tasks.init import new_config
from etcdops.tasks.init.adapt_config import with_identity
from etcdops.tasks.init.aliases import find_aliases, host_of
from etcdops.tasks.init.fetch import warn_of_missing_files
from etcdops.tasks.init.from_store import StoredProject, read_source

# The keys that a copy inherits; True means the whole section. This is an allowlist, so
# that a key added later cannot point a copy to production's applications, monitoring or
# files.
INHERITED = {
    "cluster": True,
    "ssh": True,
    "release": True,
    "auth": True,
    "pki": {"key"},
    "backup": {"compress", "age"},
}
# The etcd flags that name other machines or make etcd send data to them.
ADDRESS_FLAGS = re.compile(".*tracing.*|cors|host-whitelist|.*allowed-hostname")


def write_copy(
    run: Run,
    address: str,
    identity: str,
    of_cluster: str,
    hosts: str,
    name: str,
    *,
    ask: bool = False,
) -> str:
    """Write config.yaml and ./inv, and return a message with the next step.

    Args:
        address: The address of the original cluster's store.
        of_cluster: The name of the original cluster.
        hosts: The hosts of the copy, in the same format as for ``write_new``.
        name: The name of the copy.
        ask: Prompt for an alias's address if necessary.
    """
    new_config.refuse_existing(run.path)
    logins = new_config.parse_logins(hosts)
    if not (address and logins and name) or name == of_cluster:
        raise UsageError(
            f"a copy needs the store of {of_cluster}, a different name, and its own"
            " hosts",
            hint=(
                f"`inv init --from={address or 'STORE'} --of-cluster={of_cluster}"
                " --name=NAME ADDRESS...`"
            ),
        )
    source = read_source(run, address, identity, of_cluster, "--of-cluster")
    text = copy_text(run.path, source, logins, name, find_aliases(logins, ask=ask))
    wrote = new_config.write_project_dir(run.path, text)
    if source.identity:
        gitignore.add(source.identity)
    warn_of_missing_files(run)
    if keys := excluded_keys(parse_config(source.text, run.path).cluster):
        run.ui.warn(
            "the copy does not inherit these settings, which may point to"
            f" {of_cluster}: {', '.join('.'.join(('cluster', *key)) for key in keys)}"
        )
    if not source.record:
        run.ui.warn(
            f"the store has no project directory for {of_cluster}, so the copy"
            " inherits its etcd version but none of its etcd settings"
        )
    return f"{wrote}; next: `inv restore latest --of-cluster={of_cluster}`"


def copy_text(
    path: Path,
    source: StoredProject,
    logins: Sequence[str],
    name: str,
    aliases: Mapping[str, str] = {},
) -> str:
    """Return the text of the copy's config.yaml."""
    original = parse_config(source.text, path)
    initial = new_config.render_initial_config(path, logins, name, aliases)
    copy = Draft.parse(initial.encode(), path)
    _reject_shared_hosts(original, copy.valid_config)
    overridden = {"cluster.name"}
    if any("@" in login for login in logins):
        overridden.add("ssh.user")
    copy = copy.with_values(
        {key: value for key, value in _inherited(original) if key not in overridden}
    )
    config = copy.valid_config
    own_store = config.resolve(config.backup.dir).resolve()
    if "dir" in source.store and Path(source.store["dir"]).resolve() == own_store:
        copy = copy.with_value("backup.dir", f"{config.backup.dir}-{name}")
    copy_of = {"cluster": original.cluster.name, **source.store}
    copy = with_identity(copy.with_value("copy_of", copy_of), source.identity)
    return copy.render("add the inherited settings").decode()


def _inherited(original: Config) -> Iterator[tuple[str, object]]:
    for section, keys in INHERITED.items():
        values = getattr(original, section).model_dump(
            mode="json",
            exclude_unset=True,
            exclude_none=True,
            include=None if keys is True else keys,
        )
        if section == "cluster":
            for path in excluded_keys(original.cluster):
                _remove(values, *path)
        for key, value in values.items():
            yield f"{section}.{key}", value


def excluded_keys(cluster: ClusterSection) -> list[tuple[str, ...]]:
    """Return the keys of ``cluster`` through which a copy could reach the original."""
    keys: list[tuple[str, ...]] = []
    if not {*cluster.listen} <= {*LOCAL_ADDRESSES}:
        keys.append(("listen",))
    for name, value in cluster.settings.items():
        if _names_other_host(name, str(value)):
            keys.append(("settings", name))
    for section, lines in cluster.unit.items():
        others = (key for key in lines if not PLAIN_UNIT_KEYS.fullmatch(key))
        keys += [("unit", section, key) for key in others]
    return keys


def _names_other_host(setting: str, value: str) -> bool:
    if setting not in LISTEN_SETTINGS:
        return bool(ADDRESS_FLAGS.fullmatch(setting))
    urls = re.sub(r"\{\w+\}", LOOPBACK, value)  # placeholders name the member itself
    return any(listener.host not in LOCAL_ADDRESSES for listener in listeners(urls))


def _remove(values: dict[str, Any], key: str, *below: str) -> None:
    """Remove a nested key, along with any mapping that this leaves empty."""
    if below:
        _remove(values[key], *below)
    if not (below and values[key]):
        del values[key]


def _reject_shared_hosts(original: Config, copy: Config) -> None:
    taken = {name for member in original.members for name in _names_of(member)}
    for member in copy.members:
        if shared := sorted(taken.intersection(_names_of(member)) - {""}):
            raise UsageError(
                f"{shared[0]} is a host of {original.cluster.name}",
                hint="a copy needs hosts of its own",
            )


def _names_of(member: Member) -> list[str]:
    return [*member.own_addresses, host_of(member.ssh)]
