"""Limit the number of members, and keep their names from misleading.

Messages name a member, and tasks accept either a name or an address. A member that is
named after another host's IP address would send the operator to the wrong host.
Existing members may have such a name, so only new ones are checked.
"""

import itertools
import re
from collections.abc import Sequence

from etcdops.config.settings import Member
from etcdops.config.types import is_ip_address
from etcdops.errors import UsageError

# etcd recommends at most seven. Each host needs a connection and a few threads.
MAX_MEMBERS = 32
ONE_AT_A_TIME = "add one member at a time: `inv add-member ADDRESS`"


def member_count_error(count: int) -> str:
    """Return why a cluster cannot have ``count`` members, or ''."""
    if count <= MAX_MEMBERS:
        return ""
    return f"at most {MAX_MEMBERS} members are supported, not {count}"


def require_member_count(count: int) -> None:
    if error := member_count_error(count):
        raise UsageError(error, hint="etcd works best with three or five")


def has_foreign_name(member: Member) -> bool:
    """Return whether the member's name is an IP address other than its own."""
    return is_ip_address(member.name) and member.name not in member.own_addresses


def require_own_name(member: Member) -> None:
    if has_foreign_name(member):
        raise UsageError(
            f"{member.name} is an IP address, so it cannot be the name of the member at"
            f" {member.address}",
            hint="choose another name",
        )


def name_at(name: str, address: str) -> str:
    """Return ``name``, adapted to a new host if it ends with an IPv4 address.

    For example, ip-10-0-0-13 becomes ip-10-0-0-20. Return '' if the name cannot be
    adapted because ``address`` is not an IPv4 address.
    """
    match = re.search(r"(?<!\d)\d+([.-])\d+\1\d+\1\d+$", name)
    if not match or not is_ip_address(match[0].replace("-", ".")):
        return name
    if not is_ip_address(address) or ":" in address:
        return ""
    return name[: match.start()] + address.replace(".", match[1])


def next_name(names: Sequence[str], address: str) -> str:
    """Return a name in the style of the last of ``names``: etcd04 after etcd03.

    Raise ``UsageError`` if the last name ends in neither a number nor an address.
    """
    adapted = name_at(names[-1], address)
    if adapted and adapted not in names:
        return adapted
    numbered = re.fullmatch(r"(.*?)(\d+)", names[-1])
    if not numbered or not name_at(names[-1], ""):
        raise UsageError(
            "the new member needs a name", hint="`inv add-member NAME ADDRESS`"
        )
    stem, digits = numbered.groups()
    following = itertools.count(int(digits) + 1)
    candidates = (f"{stem}{number:0{len(digits)}d}" for number in following)
    return next(name for name in candidates if name not in names)
