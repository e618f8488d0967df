"""Application records, the requirements of known programs, and generated files.

``client.add`` stores an ``Application`` as application.json in pki.dir/clients/NAME,
next to the endpoints, password and configuration snippet that are derived from it.
"""

import secrets
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Annotated, Literal

from pydantic import BaseModel, ConfigDict, Field, ValidationError

from etcdops import atomic_file, local_files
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
    """What a known program requires from etcd.

    Attributes:
        section: The file name of its configuration snippet, which is rendered from a
            template in templates/clients.
        prefix: Its default key prefix.
        uses_gateway: Whether it connects through etcd's JSON gateway, where users must
            log in with a password.
        allows_custom_prefix: Whether it can be configured with a different prefix.
        extra_read_key: A single key outside the prefix that it reads.
        extra_write_prefix: A second, fixed prefix that it writes to.
    """

    section: str = ""
    prefix: str = ""
    rights: AccessLevel = "readwrite"
    uses_gateway: bool = False
    allows_custom_prefix: bool = True
    extra_read_key: str = ""
    extra_write_prefix: str = ""

    @property
    def may_use_gateway(self) -> bool:
        """Whether it stands for any software, so that only the operator can tell."""
        return not self.prefix

    @property
    def prefixes(self) -> tuple[str, ...]:
        """The prefixes that the program writes to by default."""
        return tuple(filter(None, (self.prefix, self.extra_write_prefix)))


GENERIC_PROGRAM = Program()
PROGRAMS = {
    # APISIX reads its prefix without a trailing slash.
    "apisix": Program("apisix.yaml", "/apisix", uses_gateway=True),
    "calico": Program("calico.env", "/calico/", allows_custom_prefix=False),
    "coredns": Program("Corefile", "/skydns/", "read"),
    "env": Program("etcd.env"),
    # Kubernetes compacts the history, which etcd allows only for root.
    "kubernetes": Program("kubeadm.yaml", "/registry/", "root"),
    # Milvus reads the key `health` at startup to check that etcd responds. Woodpecker
    # is its message queue since Milvus 2.6.
    "milvus": Program(
        "milvus.yaml",
        "by-dev/",
        extra_read_key="health",
        extra_write_prefix="woodpecker/",
    ),
    "patroni": Program("patroni.yaml", "/service/", uses_gateway=True),
    # Like APISIX, Traefik reads its prefix without a trailing slash.
    "traefik": Program("traefik.yaml", "traefik", "read"),
}


class Application(BaseModel):
    """An application's stored record.

    ``name`` is also its etcd user name. ``program`` is a key of ``PROGRAMS``, or ''.
    ``password`` means that it uses the JSON gateway although its program does not.
    """

    model_config = ConfigDict(frozen=True)

    name: Name
    prefix: Annotated[PlainText, Field(min_length=1)]
    program: str = ""
    read_only: bool = False
    password: bool = False

    @property
    def kind(self) -> Program:
        program = PROGRAMS.get(self.program, GENERIC_PROGRAM)
        return replace(program, uses_gateway=True) if self.password else program

    @property
    def rights(self) -> AccessLevel:
        """The access level for its keys; ``root`` means unrestricted access."""
        return "read" if self.read_only else self.kind.rights

    @property
    def role(self) -> str:
        return ROOT if self.rights == "root" else self.name

    def describe(self, auth_is_on: bool) -> str:
        """Return a one-line description of the application's permissions."""
        if self.rights == "root":
            return (
                f"{self.name} has full access: {self.program} compacts the history,"
                " which only root may do"
            )
        verb = "read" if self.rights == "read" else "read and write"
        keys = self.prefix
        if self.kind.extra_write_prefix:
            keys += f" or {self.kind.extra_write_prefix}"
        if self.kind.extra_read_key:
            keys += f", and read the key {self.kind.extra_read_key}"
        limited = f"{verb} the keys that start with {keys}"
        if auth_is_on:
            return f"{self.name} can {limited}"
        return (
            f"{self.name} has full access, like every client, because authentication"
            f" is off; after auth-enable it can {limited}"
        )

    @property
    def prefix_warning(self) -> str:
        """A warning if the prefix may also match other applications' keys, or ''.

        There is no warning if the prefix ends with a separator, or if the program has a
        default prefix.
        """
        if self.kind.prefix or not self.prefix[-1].isalnum():
            return ""
        return (
            f"{self.prefix!r} also matches keys such as {self.prefix}2;"
            f" --prefix={self.prefix}/ does not"
        )


def from_options(
    config: Config,
    name: str,
    prefix: str,
    program: str,
    existing: Application | None,
    read_only: bool | None = None,
    *,
    password: bool = False,
) -> Application:
    """Build an application from the command-line options.

    Omitted options fall back to the ``existing`` record, then to the program's
    defaults.
    """
    if name == PROMETHEUS:
        raise UsageError(
            f"{name} cannot be added as an application",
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
            hint=f"use one of {', '.join(PROGRAMS)}; or omit --for",
        )
    profile = PROGRAMS.get(program, GENERIC_PROGRAM)
    if not prefix:
        prefix = (
            existing.prefix
            if existing and existing.program == program
            else profile.prefix
        )
    # Add or strip the trailing slash to match how the program reads its keys.
    if profile.prefix:
        prefix = prefix.rstrip("/") + ("/" if profile.prefix.endswith("/") else "")
    if not prefix:
        raise UsageError(
            "--prefix is missing",
            hint=f"pass the key prefix of {name}: --prefix=PREFIX",
        )
    if why := prefix_error(profile, prefix):
        raise UsageError(f"--prefix={prefix} cannot be used with {program}", hint=why)
    if password and not (profile.uses_gateway or profile.may_use_gateway):
        raise UsageError(
            f"--password cannot be used with {program}, which does not use etcd's HTTP"
            " API and logs in with its certificate",
            hint="omit --password",
        )
    password = profile.may_use_gateway and (
        password or bool(existing and existing.password)
    )
    try:
        wanted = Application(
            name=name,
            prefix=prefix,
            program=program,
            read_only=read_only,
            password=password,
        )
    except ValidationError as error:
        first_error = error.errors()[0]
        # Prefer a validator's own exception, whose text pydantic prefixes in "msg".
        reason = first_error.get("ctx", {}).get("error", first_error["msg"])
        raise UsageError(
            f"{first_error['input']!r} is not a valid {first_error['loc'][0]} for an"
            " application",
            hint=str(reason),
        ) from None
    reserved = {ROOT, config.auth.user, *config.names}
    if name in reserved or name.startswith("etcdops"):
        raise UsageError(
            f"the name {name} is reserved for a member or for a user of etcdops itself",
            hint="choose another name",
        )
    return wanted


def prefix_error(program: Program, prefix: str) -> str:
    """Return why the program cannot use ``prefix``, or ''."""
    default_prefix = program.prefix
    if not default_prefix or prefix == default_prefix:
        return ""
    if not program.allows_custom_prefix:
        return f"its keys always start with {default_prefix}"
    if prefix.startswith("/") is not default_prefix.startswith("/"):
        return f"its keys look like {default_prefix}: check the leading slash"
    return ""


def client_dir(keystore: Keystore, name: str) -> Path:
    return keystore.directory / CLIENTS / name


def display_dir(config: Config, name: str) -> str:
    """Return the application's directory as messages show it."""
    return f"{config.display_path(config.pki.dir)}/{CLIENTS}/{name}"


def generate_password() -> str:
    return secrets.token_urlsafe(24)


def read_password(keystore: Keystore, name: str) -> str:
    """Return the application's password, or '' if it has none."""
    return (
        (keystore.read(client_dir(keystore, name) / PASSWORD) or b"").decode().strip()
    )


def is_revoked(keystore: Keystore, name: str) -> bool:
    """Return whether the application's certificate is revoked.

    A stale copy of pki.dir can still contain the directory of a revoked application.
    """
    certificate = keystore.read(client_dir(keystore, name) / "client.pem")
    return revocation.is_revoked(keystore.directory, certificate or b"")


def revoked_names(keystore: Keystore) -> set[str]:
    """Return the applications that were revoked and have not been added again."""
    records = keystore.directory.glob(f"revoked/*-????????T??????Z/{APPLICATION}")
    names = {record.parent.name.rpartition("-")[0] for record in records}
    return names - {client.name for client in read_all(keystore)}


def read(keystore: Keystore, name: str) -> Application | None:
    path = client_dir(keystore, name) / APPLICATION
    record = keystore.read(path)
    if record is None:
        return None
    try:
        application = Application.model_validate_json(record)
    except ValidationError:
        raise UsageError(
            f"{path}: damaged",
            hint="delete only that file, and repeat client.add with the same options",
        ) from None
    # On a case-insensitive file system, as on most Macs, both names share a directory.
    if application.name != name and application.name.lower() == name.lower():
        raise UsageError(
            f"{name} would share a directory with the application {application.name}",
            hint=(
                "use that spelling; the name of a new application must differ by more"
                " than case"
            ),
        )
    return application


def write(keystore: Keystore, files: Sequence[NewFile]) -> None:
    with atomic_file.locked(keystore.directory):
        atomic_file.write(files)


def unreadable_warnings(keystore: Keystore) -> Iterator[str]:
    """Yield a warning for each application that ``read_all`` skips.

    Raise ``OSError`` if the applications cannot even be listed.
    """
    for directory in local_files.glob(keystore.directory / CLIENTS, "*"):
        try:
            local_files.exists(directory / APPLICATION)
        except OSError as error:
            yield f"skipping {directory}: {error.strerror}"


def read_all(keystore: Keystore) -> list[Application]:
    """Return the applications, except those in a directory that cannot be read.

    Such a directory must not block tasks for the cluster itself, such as a restore.
    """
    names = sorted(
        path.parent.name
        for path in (keystore.directory / CLIENTS).glob(f"*/{APPLICATION}")
    )
    return [application for name in names if (application := read(keystore, name))]


def read_unrevoked(keystore: Keystore) -> list[Application]:
    return [
        client for client in read_all(keystore) if not is_revoked(keystore, client.name)
    ]


def find(keystore: Keystore, name: str, *hints: str) -> Application:
    """Return the named application, or raise ``UsageError`` listing the known ones."""
    if application := read(keystore, name):
        return application
    known = ", ".join(application.name for application in read_all(keystore))
    raise UsageError(
        f"there is no application named '{name}'",
        hint="; ".join([f"applications: {known or 'none'}", *hints]),
    )


def _endpoints(config: Config, application: Application) -> list[str]:
    return config.gateway_urls if application.kind.uses_gateway else config.client_urls


def with_stale_endpoints(config: Config, keystore: Keystore) -> list[str]:
    """Return the applications whose endpoints file does not match config.yaml."""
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
    """Return the files for the application's directory, except the certificates.

    The configuration snippet includes the password only while authentication is on,
    because Patroni 3.0 fails to start with a password while it is off.
    """
    urls = _endpoints(config, application)
    # Omit the defaults, so that the record matches what earlier releases wrote.
    excluded = {
        key for key in ("read_only", "password") if not getattr(application, key)
    }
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
            grpc_endpoints=config.client_urls,
            hosts=[url.partition("://")[2] for url in urls],
            password=password if auth_is_on else "",
        )
        mode = 0o600 if password else 0o644
        contents.append(NewFile(directory / section, text, mode))
    return contents
