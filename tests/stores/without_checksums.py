"""A fault that simulates a bucket with Object Lock that accepts only MD5 checksums."""

import hashlib
from base64 import b64encode

from tests.stores.faulty_s3 import Answer, Fault, Request, error

# Each provider's response to an unknown header: status, code and message.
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
# Amazon's response to an upload without a checksum.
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
    """Return a fault that requires MD5 on uploads and rejects other checksums.

    ``refusal`` is the response to a request with another kind of checksum.
    """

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
