"""Find the address of a host that init knows only by an alias from ~/.ssh/config.

The other members and the clients cannot resolve an alias, so it becomes the member's
``ssh`` setting instead of its ``address``.
"""

import re
from collections import Counter
from collections.abc import Iterable

from pydantic import TypeAdapter, ValidationError

from etcdops.config import types
from etcdops.errors import Refused, UsageError
from etcdops.output import Reporter
from etcdops.remote.ssh.openssh import host_settings


def host_of(login: str) -> str:
    """Return the host in HOST or USER@HOST."""
    return login.rpartition("@")[2]


def find_aliases(logins: Iterable[str], *, ask: bool) -> dict[str, str]:
    """Return the address of each alias among ``logins``.

    An alias's address is its HostName, unless that only leads to a forwarded port: it
    is a loopback address, or several aliases share it. In that case, prompt for the
    address if ``ask`` is set, and otherwise raise ``UsageError``.
    """
    targets = {
        host: target
        for host in map(host_of, logins)
        if re.fullmatch(r"\w[\w.-]*", host) and not types.is_ip_address(host)
        if (target := host_settings(host)["hostname"]).lower() != host.lower()
    }
    uses = Counter(targets.values())
    return {
        alias: target
        if uses[target] == 1 and not _address_error(target)
        else _prompt_for_address(alias, target, ask=ask)
        for alias, target in targets.items()
    }


def _address_error(address: str) -> str:
    """Return why a member cannot have ``address``, or ''."""
    try:
        TypeAdapter(types.Address).validate_python(address)
    except ValidationError as error:
        return str(error.errors()[0]["ctx"]["error"])
    return ""


def _prompt_for_address(alias: str, target: str, *, ask: bool) -> str:
    if not ask:
        raise UsageError(
            f"{alias} is an SSH alias for {target}, which cannot be its member's"
            " address",
            hint=(
                "to be asked for the address, run the same command in a terminal,"
                " without --yes; or omit the hosts, and then enter each member's"
                f" address and 'ssh: {alias}' in config.yaml"
            ),
        )
    answer = Reporter().ask(f"Address at which members and clients reach {alias}:")
    if answer is None:
        raise Refused("no address; nothing was written", kind="not-confirmed")
    if error := _address_error(answer):
        raise UsageError(f"the address of {alias}: {error}")
    return answer.strip()
