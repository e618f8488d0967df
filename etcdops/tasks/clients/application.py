"""An application: what its program needs of etcd, what client.add has recorded, and the
files of its folder."""

from __future__ import annotations

import secrets
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Annotated, Literal

from pydantic import BaseModel, ConfigDict, Field, ValidationError

from etcdops import atomic_file
from etcdops.atomic_file import NewFile
from etcdops.config.settings import Config
from etcdops.config.types import Name, PlainText
from etcdops.errors import UsageError
from etcdops.formats.etcd.credentials import PROMETHEUS, ROOT
from etcdops.pki import revocation
from etcdops.pki.keystore import Keystore
from etcdops.pki.layout import APPLICATION, CLIENTS
from etcdops.pki.passwords import PASSWORD
from etcdops.remote.hosts.render import render

ENDPOINTS = "endpoints"

AccessLevel = Literal["read", "readwrite", "root"]


@dataclass(frozen=True)
class Program:
    """What a program needs.

    ``section``: the file with its configuration; templates/clients has a template for
    it. ``prefix``: how its keys usually begin. ``uses_gateway``: it speaks JSON with
    etcd's gateway, which takes only users with a password. ``allows_custom_prefix``: whether
    it can be told to use other keys. ``extra_read_key``: a single key elsewhere.
    ``extra_write_prefix``: how the keys begin that it has elsewhere, and that no setting
    moves.
    """

    section: str = ""
    prefix: str = ""
    rights: AccessLevel = "readwrite"
    uses_gateway: bool = False
    allows_custom_prefix: bool = True
    extra_read_key: str = ""
    extra_write_prefix: str = ""

    @property
    def prefixes(self) -> tuple[str, ...]:
        """How all keys begin that it usually writes."""
        return tuple(filter(None, (self.prefix, self.extra_write_prefix)))


GENERIC_PROGRAM = Program()
PROGRAMS = {
    # it reads all keys that begin so, without a slash
    "apisix": Program("apisix.yaml", "/apisix", uses_gateway=True),
    "calico": Program("calico.env", "/calico/", allows_custom_prefix=False),
    "coredns": Program("Corefile", "/skydns/", "read"),
    "env": Program("etcd.env"),
    # it compacts, and etcd lets only root do that
    "kubernetes": Program("kubeadm.yaml", "/registry/", "root"),
    # It reads `health` at its start, to see that etcd answers. Woodpecker is its
    # message queue from 2.6 on.
    "milvus": Program(
        "milvus.yaml",
        "by-dev/",
        extra_read_key="health",
        extra_write_prefix="woodpecker/",
    ),
    "patroni": Program("patroni.yaml", "/service/", uses_gateway=True),
    "traefik": Program("traefik.yaml", "traefik", "read"),  # without a slash, as apisix
}


class Application(BaseModel):
    """Its user in etcd has its name. ``program`` is one of ``PROGRAMS``, or ''."""

    model_config = ConfigDict(frozen=True)

    name: Name
    prefix: Annotated[PlainText, Field(min_length=1)]
    program: str = ""
    read_only: bool = False

    @property
    def kind(self) -> Program:
        return PROGRAMS.get(self.program, GENERIC_PROGRAM)

    @property
    def rights(self) -> AccessLevel:
        """What it may do with its keys; ``root``: everything."""
        return "read" if self.read_only else self.kind.rights

    @property
    def role(self) -> str:
        return ROOT if self.rights == "root" else self.name

    def describe(self, auth_is_on: bool) -> str:
        """What it can do in the cluster, in one line."""
        if self.rights == "root":
            return (
                f"{self.name} can do everything: {self.program} compacts the history,"
                " and only root may do that"
            )
        verb = "read" if self.rights == "read" else "read and write"
        keys = self.prefix
        if self.kind.extra_write_prefix:
            keys += f" or {self.kind.extra_write_prefix}"
        if self.kind.extra_read_key:
            keys += f", and read the key {self.kind.extra_read_key}"
        limited = f"{verb} the keys that begin with {keys}, and no others"
        if auth_is_on:
            return f"{self.name} can {limited}"
        return (
            f"{self.name} can do everything, as every client, because authentication"
            f" is off; after auth-enable it can {limited}"
        )

    @property
    def prefix_warning(self) -> str:
        """That its prefix also covers keys of others; '' if it ends with a separator,
        or is usual for its program."""
        if self.kind.prefix or not self.prefix[-1].isalnum():
            return ""
        return (
            f"{self.prefix!r} also covers keys such as {self.prefix}2;"
            f" --prefix={self.prefix}/ does not"
        )


def from_options(
    config: Config,
    name: str,
    prefix: str,
    program: str,
    existing: Application | None,
    read_only: bool | None = None,
) -> Application:
    """The application that the operator asks for.

    What is not given is as before, or as usual for the program.
    """
    if name == PROMETHEUS:
        raise UsageError(
            f"{name} is not added as an application",
            hint="to write its certificate, rules and dashboard: `inv monitoring`",
        )
    if read_only is None:
        read_only = existing is not None and existing.read_only
    if not program and existing:
        program = existing.program
    elif not program and name in PROGRAMS:
        program = name
    if program and program not in PROGRAMS:
        raise UsageError(
            f"--for={program}: unknown program",
            hint=f"one of {', '.join(PROGRAMS)}; or leave --for out",
        )
    profile = PROGRAMS.get(program, GENERIC_PROGRAM)
    if not prefix:
        prefix = (
            existing.prefix
            if existing and existing.program == program
            else profile.prefix
        )
    # the program reads its keys with a slash at the end, or without one
    if profile.prefix:
        prefix = prefix.rstrip("/") + ("/" if profile.prefix.endswith("/") else "")
    if not prefix:
        raise UsageError(
            "--prefix is missing",
            hint=f"pass how the keys of {name} begin: --prefix=PREFIX",
        )
    if why := prefix_error(profile, prefix):
        raise UsageError(f"--prefix={prefix} does not fit {program}", hint=why)
    try:
        wanted = Application(
            name=name, prefix=prefix, program=program, read_only=read_only
        )
    except ValidationError as error:
        first_error = error.errors()[0]
        # Prefer a validator's own exception, whose text pydantic prefixes in "msg".
        reason = first_error.get("ctx", {}).get("error", first_error["msg"])
        raise UsageError(
            f"{first_error['input']!r} cannot be the {first_error['loc'][0]} of an application",
            hint=str(reason),
        ) from None
    reserved = {ROOT, config.auth.user, *config.names}
    if name in reserved or name.startswith("etcdops"):
        raise UsageError(
            f"{name} is the name of a member or of a user of etcdops",
            hint="choose another name",
        )
    return wanted


def prefix_error(program: Program, prefix: str) -> str:
    """Why the program would not find its keys below ``prefix``, or ''."""
    default_prefix = program.prefix
    if not default_prefix or prefix == default_prefix:
        return ""
    if not program.allows_custom_prefix:
        return f"its keys always begin with {default_prefix}"
    if prefix.startswith("/") is not default_prefix.startswith("/"):
        return f"its keys begin as in {default_prefix}: look at the slash"
    return ""


def client_dir(keystore: Keystore, name: str) -> Path:
    return keystore.directory / CLIENTS / name


def display_dir(config: Config, name: str) -> str:
    """The same folder in a message: as it is reached from the current one."""
    return f"{config.display_path(config.pki.dir)}/{CLIENTS}/{name}"


def generate_password() -> str:
    return secrets.token_urlsafe(24)


def read_password(keystore: Keystore, name: str) -> str:
    """'' if it has none."""
    return (
        (keystore.read(client_dir(keystore, name) / PASSWORD) or b"").decode().strip()
    )


def is_revoked(keystore: Keystore, name: str) -> bool:
    """An old copy of pki.dir still has the folder of such an application."""
    certificate = keystore.read(client_dir(keystore, name) / "client.pem")
    return revocation.is_revoked(keystore.directory, certificate or b"")


def read(keystore: Keystore, name: str) -> Application | None:
    path = client_dir(keystore, name) / APPLICATION
    record = keystore.read(path)
    if record is None:
        return None
    try:
        application = Application.model_validate_json(record)
    except ValidationError:
        raise UsageError(
            f"{path}: damaged", hint="delete it, then run client.add again"
        ) from None
    # one folder for both, as on most Macs
    if application.name != name and application.name.lower() == name.lower():
        raise UsageError(
            f"{name} has the same folder as the application {application.name}",
            hint=(
                "write the name like this; a new application needs one that differs in"
                " more than capitals"
            ),
        )
    return application


def write(keystore: Keystore, files: Sequence[NewFile]) -> None:
    with atomic_file.locked(keystore.directory):
        atomic_file.write(files)


def read_all(keystore: Keystore) -> list[Application]:
    names = sorted(
        path.parent.name
        for path in (keystore.directory / CLIENTS).glob(f"*/{APPLICATION}")
    )
    return [application for name in names if (application := read(keystore, name))]


def find(keystore: Keystore, name: str) -> Application:
    """The application called ``name``; ``UsageError`` lists all if there is none."""
    if application := read(keystore, name):
        return application
    known = ", ".join(application.name for application in read_all(keystore))
    raise UsageError(
        f"no application is called '{name}'",
        hint=(
            f"applications: {known or 'none'}; to lock out a person who had a copy of"
            " pki/, after which every client needs new files: `inv rotate-ca`"
        ),
    )


def _endpoints(config: Config, application: Application) -> list[str]:
    return config.gateway_urls if application.kind.uses_gateway else config.client_urls


def with_stale_endpoints(config: Config, keystore: Keystore) -> list[str]:
    """The applications whose files name other members than the present ones."""
    return [
        application.name
        for application in read_all(keystore)
        if keystore.read(client_dir(keystore, application.name) / ENDPOINTS)
        != _as_line(_endpoints(config, application))
    ]


def _as_line(urls: Sequence[str]) -> bytes:
    return f"{','.join(urls)}\n".encode()


def files(
    config: Config,
    directory: Path,
    application: Application,
    password: str,
    auth_is_on: bool,
) -> list[NewFile]:
    """What its ``directory`` has besides the certificates.

    The section has the password only while authentication is on: Patroni 3.0 cannot
    start with one before.
    """
    urls = _endpoints(config, application)
    # as earlier releases write it, if they can
    excluded = None if application.read_only else {"read_only"}
    record = f"{application.model_dump_json(indent=2, exclude=excluded)}\n"
    contents = [
        NewFile(directory / APPLICATION, record.encode(), 0o644),
        NewFile(directory / ENDPOINTS, _as_line(urls), 0o644),
    ]
    if password:
        contents.append(NewFile(directory / PASSWORD, f"{password}\n".encode(), 0o600))
    if section := application.kind.section:
        text = render(
            f"clients/{section}.j2",
            name=application.name,
            prefix=application.prefix,
            endpoints=urls,
            hosts=[url.partition("://")[2] for url in urls],
            password=password if auth_is_on else "",
        )
        mode = 0o600 if password else 0o644
        contents.append(NewFile(directory / section, text, mode))
    return contents
