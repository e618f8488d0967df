"""Turns what boto3 raises into errors that say what to do, and whether it may pass."""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from http import HTTPStatus
from typing import Any

from etcdops.errors import HostError, OpsError, UsageError
from etcdops.recovery.store.store import AccessDenied, Archived, NoAccess


class NoSuchObject(OpsError):
    """The server says that it has no object of this name."""


# boto3 lets these through if credentials have expired, or if the program of
# credential_process is missing or prints something else than credentials.
OF_CREDENTIALS = (RuntimeError, OSError, ValueError)
RENEW = "renew them, or see credential_process in ~/.aws/config"
EXPORT_CREDENTIALS = "aws configure export-credentials --format env"
# Beside all answers with a status from 500 on
PASSING_STATUS = (HTTPStatus.REQUEST_TIMEOUT, HTTPStatus.TOO_MANY_REQUESTS)
PASSING_CODES = "SlowDown|Throttl|RequestTimeout|OperationAborted|IncompleteBody"
LATER = "this may pass: run the same command again"
CREDENTIALS = (
    "set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or write them into"
    " ~/.aws/credentials (AWS_PROFILE)"
)
# For answers that refuse a request: the codes, which differ between servers, the error,
# and what to do
REFUSALS = (
    (
        "NoSuchBucket",
        UsageError,
        "there is no such bucket",
        "create it, or correct backup.s3.bucket in config.yaml",
    ),
    (
        "InvalidAccessKeyId|SignatureDoesNotMatch|XAdminUserNotFound|Unauthorized"
        "|(Expired|Invalid)Token|TokenRefreshRequired",
        NoAccess,
        "the server refuses the credentials: {code}: {text}",
        CREDENTIALS,
    ),
    (
        "AccessDenied|AllAccessDisabled|403|Forbidden",
        AccessDenied,
        "the credentials do not allow this: {code}: {text}",
        "they need ListBucket on the bucket, GetObject, PutObject, DeleteObject and"
        " AbortMultipartUpload in it, and the use of its KMS key: docs/stores.md#s3",
    ),
    (
        "PermanentRedirect|AuthorizationHeaderMalformed|IllegalLocationConstraintException|301",
        UsageError,
        "the bucket is in another region",
        "set backup.s3.region",
    ),
    (
        "NoSuchKey|404",
        NoSuchObject,
        "the object does not exist",
        "to list the backups: `inv snapshot.list`",
    ),
    (
        "InvalidObjectState",
        Archived,
        "is in cold storage",
        "",
    ),
    (
        "BadDigest",
        HostError,
        "the data was damaged on its way",
        "run the same command again",
    ),
    (
        "RequestTimeTooSkewed",
        NoAccess,
        "the clocks of the control machine and of the server differ too much",
        "check the clock of the control machine",
    ),
)


@contextmanager
def translated_errors(where: str) -> Iterator[None]:
    """``where`` is the bucket or the object, for the message."""
    from botocore.exceptions import BotoCoreError, ClientError
    from botocore.parsers import ResponseParserError
    from urllib3.exceptions import HTTPError

    try:
        yield
    except ClientError as error:
        raise refusal(where, error.response) from None
    except ResponseParserError:
        raise not_s3(where) from None
    except HTTPError as error:  # of TLS, in the middle of an object
        raise HostError(f"{where}: {one_line(error)}", hint=LATER) from None
    except (BotoCoreError, *OF_CREDENTIALS) as error:
        raise _failure(where, error) from None


def not_s3(where: str) -> HostError:
    return HostError(
        f"{where}: the answer is not that of an S3 server",
        hint="check backup.s3.endpoint, and the proxies on the way there",
    )


def refusal(where: str, response: Mapping[str, Any]) -> OpsError:
    """The error for an answer that refuses the request."""
    answer = response.get("Error", {})
    status = response.get("ResponseMetadata", {}).get("HTTPStatusCode", 0)
    code = str(answer.get("Code") or status)
    text = one_line(answer.get("Message") or f"status {status}").removesuffix(".")
    said = f"{where}: the server says {code}: {text}"
    is_failing = status >= HTTPStatus.INTERNAL_SERVER_ERROR or status in PASSING_STATUS
    if is_failing or re.search(PASSING_CODES, code):
        return HostError(said, hint=LATER)
    for codes, kind, what, hint in REFUSALS:
        if re.fullmatch(codes, code):
            return kind(f"{where}: {what.format(code=code, text=text)}", hint=hint)
    return AccessDenied(said, hint="see the server's log")


def _failure(where: str, error: Exception) -> OpsError:
    """The error for a request that was not sent, or not answered."""
    from botocore import exceptions as of

    text = one_line(error)
    if isinstance(error, of.NoCredentialsError | of.PartialCredentialsError):
        return UsageError(
            f"{where}: there are no credentials: {text}", hint=CREDENTIALS
        )
    if is_aws_login(error):
        return aws_login_unsupported(where)
    if isinstance(error, of.SSLError):
        return HostError(
            f"{where}: no trusted TLS connection: {text}",
            hint="set AWS_CA_BUNDLE to a file with the server's CA",
        )
    if isinstance(
        error, of.ConnectionError | of.HTTPClientError | of.IncompleteReadError
    ):
        return HostError(
            f"{where}: {text}",
            hint="check that the server runs, and backup.s3.endpoint",
        )
    if isinstance(error, (*OF_CREDENTIALS, of.CredentialRetrievalError)):
        return NoAccess(f"{where}: the credentials cannot be used: {text}", hint=RENEW)
    return UsageError(
        f"{where}: {text}",
        hint="see backup.s3 in config.yaml, and ~/.aws/config",
    )


def is_aws_login(error: Exception) -> bool:
    """Return whether boto3 failed on a profile that ``aws login`` created.

    Such a profile needs botocore[crt], a native package that the extra omits.
    """
    from botocore.exceptions import MissingDependencyException

    return isinstance(error, MissingDependencyException) and "login" in str(error)


def aws_login_unsupported(where: str) -> UsageError:
    return UsageError(
        f"{where}: cannot use the credentials from 'aws login' directly",
        hint=f'export them first: `eval "$({EXPORT_CREDENTIALS})"`',
    )


def one_line(text: object) -> str:
    return " ".join(str(text).split())
