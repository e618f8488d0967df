"""Adapt a config.yaml from the store to this machine and to new hosts."""

from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path, PurePath
from typing import Any

from etcdops.config import yaml_edit
from etcdops.config.edit_config import Draft
from etcdops.config.load import member_from_options
from etcdops.config.member_rules import name_at
from etcdops.config.settings import Config, Member
from etcdops.config.types import is_ip_address
from etcdops.errors import UsageError
from etcdops.recovery.store.address import with_login
from etcdops.tasks.init.aliases import find_aliases, host_of

# The member keys that depend on its host, and the values that they are reset to.
HOST_SPECIFIC_DEFAULTS = {"ssh": "", "port": 0, "peer_address": None, "listen": None}


def with_store(draft: Draft, store: Mapping[str, Any]) -> Draft:
    """Point ``backup`` to ``store``, which is a result of ``parse_address``.

    If the kind of store stays the same, settings that the address omits, such as the
    region, are kept. An omitted S3 prefix is cleared.
    """
    config = draft.valid_config
    ((kind, location),) = store.items()
    if kind == "dir":
        local = draft.without("backup.s3").without("backup.sftp")
        return _with_path(local, "backup.dir", config.backup.dir, Path(location))
    section = getattr(config.backup, kind)
    if section is None:
        return draft.with_value(f"backup.{kind}", location)
    if kind == "s3":
        location = {"prefix": ""} | location
    else:  # the login may depend on the host
        moved = section.model_copy(update={"host": location["host"]})
        login = with_login(moved, config.ssh)
        section = login.model_copy(update={"host": section.host})
    return draft.with_values(
        {
            f"backup.{kind}.{key}": value
            for key, value in location.items()
            if getattr(section, key) != value
        }
    )


def with_identity(draft: Draft, identity: Path | None) -> Draft:
    age = draft.valid_config.backup.age
    if not age or not identity:
        return draft
    return _with_path(draft, "backup.age.identity", age.identity, identity)


def _with_path(draft: Draft, key: str, old: str, new: Path) -> Draft:
    if old and draft.valid_config.resolve(old).resolve() == new.resolve():
        return draft
    directory = draft.path.parent
    shown = new.relative_to(directory) if new.is_relative_to(directory) else new
    return draft.with_value(key, str(shown))


def with_pki_inside(draft: Draft) -> Draft:
    """Reset a stored pki.dir that could point outside the new directory."""
    parts = PurePath(draft.valid_config.pki.dir).parts
    escapes = not parts or any(part[0] in "./~" for part in parts)
    return draft.with_value("pki.dir", "pki") if escapes else draft


def with_hosts(draft: Draft, logins: Sequence[str], *, ask: bool = False) -> Draft:
    """Move the members to the hosts in ``logins``, each HOST or USER@HOST.

    This edits the text, so it must precede any other change to ``draft``. ``ask``
    allows a prompt for an alias's address.
    """
    old = draft.valid_config.members
    # A name that is already a member's address is known to work as one.
    addresses = {member.address for member in old}
    new_logins = [login for login in logins if host_of(login) not in addresses]
    aliases = find_aliases(new_logins, ask=ask)
    members = [*_reassign_members(draft.valid_config, logins, aliases)] or old
    if members == old:
        return draft

    def replace_members(text: str) -> str:
        for member in members:
            text = yaml_edit.add_member(text, member)
        for _ in old:
            text = yaml_edit.remove_member(text, 0)
        return text

    try:
        new = draft.with_text_edit("replace the members", replace_members)
    except UsageError:
        raise UsageError(
            "could not edit the members in the stored config.yaml",
            hint="omit the addresses, and edit them in the file afterward",
        ) from None
    if errors := "; ".join(problem.message for problem in new.problems):
        raise UsageError(f"--hosts: {errors}")
    return new


def _reassign_members(
    config: Config, logins: Sequence[str], aliases: Mapping[str, str]
) -> Iterator[Member]:
    """Yield one member for each login.

    A member whose address is among the logins keeps it. The other members get the
    remaining addresses in order, and any extra logins become new members.
    """
    addresses = [aliases.get(host, host) for host in map(host_of, logins)]
    staying = {
        member.address: member
        for member in config.members
        if member.address in addresses
    }
    moving = (member for member in config.members if member.address not in staying)
    numbers = range(1, len(logins) + len(config.members) + 1)
    names = (name for n in numbers if (name := f"etcd{n:02}") not in config.names)
    for login, address in zip(logins, addresses, strict=True):
        ssh = {"ssh": login} if login != address else {}
        if address in staying:
            yield staying[address].model_copy(update=ssh)
            continue
        old = next(moving, None)
        name = old.name if old else next(names)
        if is_ip_address(name):  # the address of its old host
            name = name_at(name, address) or next(names)
        new = member_from_options(config.cluster, name, address)
        host = {**HOST_SPECIFIC_DEFAULTS, "name": name, "address": new.address, **ssh}
        yield (old or new).model_copy(update=host)
