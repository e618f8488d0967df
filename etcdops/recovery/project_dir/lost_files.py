"""Distinguish a file that is missing by accident from one that is no longer needed.

Tasks replace a certificate or a secret, or move it within pki.dir, instead of deleting
it. The files alone therefore show a loss, even while a task is running.
"""

import re
from collections.abc import Container, Mapping

IN_USE = re.compile(
    r"pki/(next/|clients/[\w.-]+/|members/(?P<member>[^/]+)/)?"
    r"(((peer-)?ca|server|peer|client)(-key)?\.pem|password)"
)


def find(
    before: Mapping[str, str], now: Mapping[str, str], members: Container[str]
) -> set[str]:
    """Return the missing files that are still in use, given each file's digest."""
    added = now.items() - before.items()
    moved = {digest for _, digest in added}
    revoked = {digest for name, digest in added if name.startswith("pki/revoked/")}
    missing = before.keys() - now.keys()
    lost = set()
    for name in missing:
        match = IN_USE.fullmatch(name)
        if not match or (match["member"] and match["member"] not in members):
            continue
        certificate = name.replace("-key.pem", ".pem")
        is_replaced = now.get(certificate) not in (None, before.get(certificate))
        # A rotation moves its files on. Any other renamed file is still missing.
        if is_replaced or before[name] in (moved if match[1] == "next/" else revoked):
            continue
        lost.add(name)
        if match[1]:  # an application also needs the other files in its directory
            lost |= {other for other in missing if other.startswith(f"pki/{match[1]}")}
    return lost
