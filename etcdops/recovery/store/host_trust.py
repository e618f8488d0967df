"""The certificates that the hosts accept, as saved in manifests and records."""

import re
from collections.abc import Iterable
from typing import Annotated

from pydantic import BaseModel, ConfigDict, Field

# In hexadecimal. A revocation list takes positive numbers of at most 159 bits.
SERIAL = r"^([1-9A-F][0-9A-F]{0,38}|[1-7][0-9A-F]{39})$"
Serial = Annotated[str, Field(pattern=SERIAL)]


class HostTrust(BaseModel):
    """The CAs that the hosts trust and the certificates that they reject.

    Attributes:
        cas: The SHA-256 fingerprints of all CAs for clients and peers.
        revoked: The serial numbers on the revocation list.
    """

    model_config = ConfigDict(frozen=True, extra="ignore")

    cas: tuple[str, ...] = ()
    revoked: tuple[Serial, ...] = ()


def format_serials(numbers: Iterable[int]) -> tuple[str, ...]:
    """Format serial numbers, omitting any that no revocation list can hold."""
    texts = (f"{number:X}" for number in numbers)
    return tuple(sorted(text for text in texts if re.fullmatch(SERIAL, text)))
