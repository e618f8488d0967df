"""Fits a config.yaml from the store to this machine, and to new hosts."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from pathlib import Path, PurePath
from typing import Any

from ruamel.yaml.error import YAMLError

from etcdops.config import yaml_edit
from etcdops.config.load import ConfigError, member_from_options, parse_config
from etcdops.config.settings import Config, Member
from etcdops.errors import UsageError
from etcdops.recovery.store.address import with_login

# What a member has because of its old host
HOST_SPECIFIC_DEFAULTS = {"ssh": "", "port": 0, "peer_address": None, "listen": None}


@dataclass(frozen=True)
class ConfigText:
    """The text that ``path`` is to get. Each method changes only what differs."""

    text: str
    path: Path

    @property
    def config(self) -> Config:
        return parse_config(self.text, self.path)

    def with_value(self, key: str, value: object) -> ConfigText:
        return replace(self, text=yaml_edit.set_value(self.text, key.split("."), value))

    def with_path(self, key: str, old: str, new: Path) -> ConfigText:
        if old and self.config.resolve(old).resolve() == new.resolve():
            return self
        directory = self.path.parent
        shown = new.relative_to(directory) if new.is_relative_to(directory) else new
        return self.with_value(key, str(shown))

    def with_store(self, store: Mapping[str, Any]) -> ConfigText:
        """``store``: as ``address.parse_address`` returns it. Of a store of the same
        kind, what the address does not say stays, such as the region."""
        backup = self.config.backup
        new = self
        for kind in ("s3", "sftp"):
            if getattr(backup, kind) and kind not in store:
                new = replace(
                    new, text=yaml_edit.remove_value(new.text, ["backup", kind])
                )
        ((kind, location),) = store.items()
        if kind == "dir":
            return new.with_path("backup.dir", backup.dir, Path(location))
        section = getattr(backup, kind)
        if section is None:
            return new.with_value(f"backup.{kind}", location)
        if kind == "sftp":  # the login may depend on the host
            moved = section.model_copy(update={"host": location["host"]})
            login = with_login(moved, self.config.ssh)
            section = login.model_copy(update={"host": section.host})
        for key, value in (
            {"prefix": ""} | location if kind == "s3" else location
        ).items():
            if getattr(section, key) != value:
                new = new.with_value(f"backup.{kind}.{key}", value)
        return new

    def with_identity(self, identity: Path | None) -> ConfigText:
        age = self.config.backup.age
        if not age or not identity:
            return self
        return self.with_path("backup.age.identity", age.identity, identity)

    def with_pki_inside(self) -> ConfigText:
        """Keep a stored pki.dir from leading out of the new directory."""
        parts = PurePath(self.config.pki.dir).parts
        escapes = not parts or any(part[0] in "./~" for part in parts)
        return self.with_value("pki.dir", "pki") if escapes else self

    def with_hosts(self, logins: Sequence[str]) -> ConfigText:
        """``logins``: the members' hosts, as ADDRESS or USER@ADDRESS."""
        old = self.config.members
        try:
            members = [*_reassign_members(self.config, logins)] or old
            if members == old:
                return self
            text = self.text
            for member in members:
                text = yaml_edit.add_member(text, member)
            for _ in old:
                text = yaml_edit.remove_member(text, 0)
            parse_config(text, self.path)
        except ConfigError as error:
            errors = "; ".join(problem.message for problem in error.problems)
            raise UsageError(f"--hosts: {errors}") from None
        except (LookupError, YAMLError):
            raise UsageError(
                "the members in the stored config.yaml cannot be edited",
                hint="leave the addresses out, and write them into the file afterwards",
            ) from None
        return replace(self, text=text)


def _reassign_members(config: Config, logins: Sequence[str]) -> Iterator[Member]:
    """A member whose address is named keeps it. The others get theirs in order."""
    addresses = [login.rpartition("@")[2] for login in logins]
    staying = {
        member.address: member
        for member in config.members
        if member.address in addresses
    }
    moving = (member for member in config.members if member.address not in staying)
    numbers = range(1, len(logins) + len(config.members) + 1)
    names = (name for n in numbers if (name := f"etcd{n:02}") not in config.names)
    for login, address in zip(logins, addresses, strict=True):
        ssh = {"ssh": login} if "@" in login else {}
        if address in staying:
            yield staying[address].model_copy(update=ssh)
            continue
        old = next(moving, None)
        name = old.name if old else next(names)
        new = member_from_options(config.cluster, name, address)
        host = {**HOST_SPECIFIC_DEFAULTS, "address": new.address, **ssh}
        yield (old or new).model_copy(update=host)
