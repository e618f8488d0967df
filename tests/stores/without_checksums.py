"""A fault of an S3 server whose buckets have Object Lock, and which refuses all
checksums but MD5."""

from __future__ import annotations

import hashlib
from base64 import b64encode

from tests.stores.faulty_s3 import Answer, Fault, Request, error

# What the stores answer to an unknown header: status, code, message.
BACKBLAZE = (
    400,
    "InvalidArgument",
    "Unsupported header '{name}' received for this API call.",
)
CLOUDFLARE = (
    501,
    "NotImplemented",
    "Header '{name}' with value '{value}' not implemented",
)
Refusal = tuple[int, str, str]
# What Amazon answers to an upload without any checksum
NO_CHECKSUM = (
    400,
    "InvalidRequest",
    "Content-MD5 OR x-amz-checksum- HTTP header is required for Put Object requests"
    " with Object Lock parameters",
)
WRONG_CHECKSUM = (
    400,
    "BadDigest",
    "The Content-MD5 you specified did not match what we received.",
)


def only_md5(refusal: Refusal) -> Fault:
    """Gives ``refusal`` to each request with another checksum than MD5, and refuses
    uploads without that."""

    def check(request: Request) -> Answer | None:
        status, code, message = refusal
        for name, value in request.headers.items():
            if name.lower().startswith(("x-amz-checksum-", "x-amz-sdk-checksum-")):
                return error(status, code, message.format(name=name, value=value))(
                    request
                )
        md5 = request.headers.get("Content-MD5")
        is_right = md5 == b64encode(hashlib.md5(request.body).digest()).decode()
        if request.method == "PUT" and not is_right:
            return error(*(WRONG_CHECKSUM if md5 else NO_CHECKSUM))(request)
        return None

    return check
