"""Format and parse store addresses.

An address is a single string that is enough to find a store from another machine, as
passed to ``init --from``.

For example::

    /mnt/backups/prod
    sftp://etcd-backup@backup.example.net:2222/prod
    s3://bucket/prod?endpoint=https://s3.example.net:9000&region=eu
"""

import shlex
from pathlib import Path
from typing import Any
from urllib.parse import parse_qsl, quote, unquote, urlencode, urlsplit

from etcdops.config.settings import Config, SftpSection, SshSection
from etcdops.errors import UsageError

ADDRESS_FORMATS = (
    "a directory, sftp://[USER@]HOST[:PORT]/PATH or s3://BUCKET/PREFIX[?endpoint=URL]"
)
SSH_PORT = 22


def store_address(config: Config) -> str:
    if s3 := config.backup.s3:
        options = s3.model_dump(include={"endpoint", "region"}, exclude_defaults=True)
        query = f"?{urlencode(options, safe=':/')}" if options else ""
        return f"s3://{s3.bucket}/{quote(s3.prefix)}".rstrip("/") + query
    if config.backup.sftp:
        sftp = with_login(config.backup.sftp, config.ssh)
        user = f"{sftp.user}@" if sftp.user else ""
        host = f"[{sftp.host}]" if ":" in sftp.host else sftp.host
        port = f":{sftp.port}" if sftp.port else ""
        return f"sftp://{user}{host}{port}/{quote(sftp.path.lstrip('/'))}"
    return str(config.resolve(config.backup.dir))


def init_command(config: Config, address: str = "", *, absolute: bool = False) -> str:
    """Return the ``init --from`` command for the store, without the program's name.

    Args:
        address: The address to use instead of the configured store's.
        absolute: Use an absolute path for the identity, so that the command also works
            in a different directory.
    """
    command = f"init --from={shlex.quote(address or store_address(config))}"
    if not (age := config.backup.age):
        return command
    identity = config.display_path(age.identity) if age.identity else "FILE"
    # Shells do not expand a tilde after '='.
    if age.identity and (absolute or identity.startswith("~")):
        identity = str(config.resolve(age.identity))
    return f"{command} --identity={shlex.quote(identity)}"


def with_login(sftp: SftpSection, ssh: SshSection) -> SftpSection:
    """Fill in the user and port that this machine gets from ~/.ssh/config or ssh.user.

    An address must include them, because a new machine has neither source.
    """
    from etcdops.remote.ssh.ssh_config import UserConfig  # slow to import

    if "@" in sftp.host:
        return sftp
    settings = UserConfig().lookup(sftp.host)
    user = ssh.user if "user" in ssh.model_fields_set else ""
    port = int(settings.get("port", SSH_PORT))
    login = {
        "user": sftp.user or settings.get("user", user),
        "port": sftp.port or (0 if port == SSH_PORT else port),
    }
    return sftp.model_copy(update=login)


def parse_address(address: str) -> list[dict[str, Any]]:
    """Return the ``backup`` keys for each store that ``address`` could refer to.

    An SFTP address has two candidates, because its path may be relative to the
    account's home directory or to the root.
    """
    if "://" not in address:
        return [{"dir": str(Path(address).expanduser().absolute())}]
    invalid = UsageError(
        f"{address} is not a valid store address", hint=f"write {ADDRESS_FORMATS}"
    )
    try:
        url = urlsplit(address)
        port = url.port
    except ValueError:
        raise invalid from None
    path = unquote(url.path).strip("/")
    if url.scheme == "s3":
        bucket = {"bucket": url.netloc, "prefix": path, **dict(parse_qsl(url.query))}
        return [{"s3": _without_empty(bucket)}]
    if url.scheme != "sftp" or url.password:
        raise invalid
    # Avoid ``hostname``, which is lowercased: the host may be an alias in
    # ~/.ssh/config.
    host = url.netloc.rpartition("@")[2].removesuffix(f":{port}").strip("[]")
    login = _without_empty({"host": host, "user": url.username, "port": port})
    return [
        {"sftp": {**login, "path": candidate}}
        for candidate in (path or ".", f"/{path}")
    ]


def _without_empty(values: dict[str, Any]) -> dict[str, Any]:
    return {key: value for key, value in values.items() if value}
