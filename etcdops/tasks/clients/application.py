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

Rights = Literal["read", "readwrite", "root"]


@dataclass(frozen=True)
class Program:
    """What a program needs.

    ``section``: the file with its configuration; templates/clients has a template for
    it. ``prefix``: how its keys usually begin. ``uses_gateway``: it speaks JSON with
    etcd's gateway, which takes only users with a password. ``other_prefixes``: whether
    it can be told to use other keys. ``also_reads``: a single key elsewhere.
    ``also_writes``: how the keys begin that it has elsewhere, and that no setting
    moves.
    """

    section: str = ""
    prefix: str = ""
    rights: Rights = "readwrite"
    uses_gateway: bool = False
    other_prefixes: bool = True
    also_reads: str = ""
    also_writes: str = ""

    @property
    def prefixes(self) -> tuple[str, ...]:
        """How all keys begin that it usually writes."""
        return tuple(filter(None, (self.prefix, self.also_writes)))


ANY = Program()
PROGRAMS = {
    # it reads all keys that begin so, without a slash
    "apisix": Program("apisix.yaml", "/apisix", uses_gateway=True),
    "calico": Program("calico.env", "/calico/", other_prefixes=False),
    "coredns": Program("Corefile", "/skydns/", "read"),
    "env": Program("etcd.env"),
    # it compacts, and etcd lets only root do that
    "kubernetes": Program("kubeadm.yaml", "/registry/", "root"),
    # It reads `health` at its start, to see that etcd answers. Woodpecker is its
    # message queue from 2.6 on.
    "milvus": Program(
        "milvus.yaml", "by-dev/", also_reads="health", also_writes="woodpecker/"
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
        return PROGRAMS.get(self.program, ANY)

    @property
    def rights(self) -> Rights:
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
        if self.kind.also_writes:
            keys += f" or {self.kind.also_writes}"
        if self.kind.also_reads:
            keys += f", and read the key {self.kind.also_reads}"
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


def choose(
    config: Config,
    name: str,
    prefix: str,
    program: str,
    known: Application | None,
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
        read_only = known is not None and known.read_only
    if not program and known:
        program = known.program
    elif not program and name in PROGRAMS:
        program = name
    if program and program not in PROGRAMS:
        raise UsageError(
            f"--for={program}: unknown program",
            hint=f"one of {', '.join(PROGRAMS)}; or leave --for out",
        )
    kind = PROGRAMS.get(program, ANY)
    if not prefix:
        prefix = known.prefix if known and known.program == program else kind.prefix
    # the program reads its keys with a slash at the end, or without one
    if kind.prefix:
        prefix = prefix.rstrip("/") + ("/" if kind.prefix.endswith("/") else "")
    if not prefix:
        raise UsageError(
            "--prefix is missing",
            hint=f"pass how the keys of {name} begin: --prefix=PREFIX",
        )
    if why := why_unfit(kind, prefix):
        raise UsageError(f"--prefix={prefix} does not fit {program}", hint=why)
    try:
        wanted = Application(
            name=name, prefix=prefix, program=program, read_only=read_only
        )
    except ValidationError as error:
        wrong = error.errors()[0]
        raise UsageError(
            f"{wrong['input']!r} cannot be the {wrong['loc'][0]} of an application",
            hint=wrong["msg"].removeprefix("Value error, "),
        ) from None
    ours = {ROOT, config.auth.user, *config.names}
    if name in ours or name.startswith("etcdops"):
        raise UsageError(
            f"{name} is the name of a member or of a user of etcdops",
            hint="choose another name",
        )
    return wanted


def why_unfit(program: Program, prefix: str) -> str:
    """Why the program would not find its keys below ``prefix``, or ''."""
    usual = program.prefix
    if not usual or prefix == usual:
        return ""
    if not program.other_prefixes:
        return f"its keys always begin with {usual}"
    if prefix.startswith("/") is not usual.startswith("/"):
        return f"its keys begin as in {usual}: look at the slash"
    return ""


def folder_of(keystore: Keystore, name: str) -> Path:
    return keystore.folder / CLIENTS / name


def shown_folder(config: Config, name: str) -> str:
    """The same folder in a message: as it is reached from the current one."""
    return f"{config.shown(config.pki.dir)}/{CLIENTS}/{name}"


def make_password() -> str:
    return secrets.token_urlsafe(24)


def password_of(keystore: Keystore, name: str) -> str:
    """'' if it has none."""
    return (keystore.read(folder_of(keystore, name) / PASSWORD) or b"").decode().strip()


def is_revoked(keystore: Keystore, name: str) -> bool:
    """An old copy of pki.dir still has the folder of such an application."""
    certificate = keystore.read(folder_of(keystore, name) / "client.pem")
    return revocation.is_revoked(keystore.folder, certificate or b"")


def read(keystore: Keystore, name: str) -> Application | None:
    path = folder_of(keystore, name) / APPLICATION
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
    with atomic_file.locked(keystore.folder):
        atomic_file.write(files)


def read_all(keystore: Keystore) -> list[Application]:
    names = sorted(
        path.parent.name
        for path in (keystore.folder / CLIENTS).glob(f"*/{APPLICATION}")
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


def with_old_addresses(config: Config, keystore: Keystore) -> list[str]:
    """The applications whose files name other members than the present ones."""
    return [
        application.name
        for application in read_all(keystore)
        if keystore.read(folder_of(keystore, application.name) / ENDPOINTS)
        != _as_line(_endpoints(config, application))
    ]


def _as_line(urls: Sequence[str]) -> bytes:
    return f"{','.join(urls)}\n".encode()


def files(
    config: Config,
    folder: Path,
    application: Application,
    password: str,
    auth_is_on: bool,
) -> list[NewFile]:
    """What its ``folder`` has besides the certificates.

    The section has the password only while authentication is on: Patroni 3.0 cannot
    start with one before.
    """
    urls = _endpoints(config, application)
    # as earlier releases write it, if they can
    left_out = None if application.read_only else {"read_only"}
    record = f"{application.model_dump_json(indent=2, exclude=left_out)}\n"
    contents = [
        NewFile(folder / APPLICATION, record.encode(), 0o644),
        NewFile(folder / ENDPOINTS, _as_line(urls), 0o644),
    ]
    if password:
        contents.append(NewFile(folder / PASSWORD, f"{password}\n".encode(), 0o600))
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
        contents.append(NewFile(folder / section, text, mode))
    return contents
