"""Translate boto3 exceptions into etcdops errors with hints.

The error's type indicates whether the failure may be transient (``HostError``), or is a
problem with the configuration, the credentials or the object.
"""

import re
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from http import HTTPStatus
from typing import Any

from etcdops.errors import HostError, OpsError, UsageError
from etcdops.recovery.store.store import AccessDenied, InColdStorage, NoAccess


class NoSuchObject(OpsError):
    """An object that does not exist, according to the server."""


# boto3 does not wrap these exceptions, which occur if the credentials have expired or
# if the credential_process program is missing or prints invalid output.
CREDENTIAL_ERRORS = (RuntimeError, OSError, ValueError)
RENEW_HINT = "renew them, or see credential_process in ~/.aws/config"
EXPORT_CREDENTIALS = "aws configure export-credentials --format env"
# Every status of 500 or above is transient too.
TRANSIENT_STATUSES = (HTTPStatus.REQUEST_TIMEOUT, HTTPStatus.TOO_MANY_REQUESTS)
TRANSIENT_CODES = "SlowDown|Throttl|RequestTimeout|OperationAborted|IncompleteBody"
RETRY_HINT = "this may be temporary: run the same command again"
CREDENTIALS_HINT = (
    "set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or write them into"
    " ~/.aws/credentials (AWS_PROFILE)"
)
# Each entry has a pattern for the error codes (which vary between servers), the error
# type, a message template and a hint.
KNOWN_ERRORS = (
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
        "the server rejected the credentials: {code}: {text}",
        CREDENTIALS_HINT,
    ),
    (
        "AccessDenied|AllAccessDisabled|403|Forbidden",
        AccessDenied,
        "the credentials do not allow this: {code}: {text}",
        "they need ListBucket on the bucket, GetObject, PutObject, DeleteObject and"
        " AbortMultipartUpload in it, and access to its KMS key:"
        " docs/stores.md#store-backups-in-s3",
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
        InColdStorage,
        "is in cold storage",
        "",
    ),
    (
        "BadDigest",
        HostError,
        "the data was corrupted in transit",
        "run the same command again",
    ),
    (
        "RequestTimeTooSkewed",
        NoAccess,
        "the control machine's clock is too far from the server's",
        "check the clock of the control machine",
    ),
)


@contextmanager
def translated_errors(where: str) -> Iterator[None]:
    """Translate boto3 exceptions. ``where`` names the bucket or object in messages."""
    from botocore.exceptions import BotoCoreError, ClientError
    from botocore.parsers import ResponseParserError
    from urllib3.exceptions import HTTPError

    try:
        yield
    except ClientError as error:
        raise error_from_response(where, error.response) from None
    except ResponseParserError:
        raise not_s3_error(where) from None
    except HTTPError as error:  # a TLS error in the middle of a transfer
        raise HostError(f"{where}: {one_line(error)}", hint=RETRY_HINT) from None
    except (BotoCoreError, *CREDENTIAL_ERRORS) as error:
        raise _error_from_exception(where, error) from None


def not_s3_error(where: str) -> HostError:
    return HostError(
        f"{where}: the response is not a valid S3 response",
        hint="check backup.s3.endpoint, and any proxies in between",
    )


def error_from_response(where: str, response: Mapping[str, Any]) -> OpsError:
    """Return the error that corresponds to an S3 error response."""
    details = response.get("Error", {})
    status = response.get("ResponseMetadata", {}).get("HTTPStatusCode", 0)
    code = str(details.get("Code") or status)
    text = one_line(details.get("Message") or f"status {status}").removesuffix(".")
    message = f"{where}: the server returned {code}: {text}"
    is_transient = (
        status >= HTTPStatus.INTERNAL_SERVER_ERROR or status in TRANSIENT_STATUSES
    )
    if is_transient or re.search(TRANSIENT_CODES, code):
        return HostError(message, hint=RETRY_HINT)
    for codes, error_type, template, hint in KNOWN_ERRORS:
        if re.fullmatch(codes, code):
            return error_type(
                f"{where}: {template.format(code=code, text=text)}", hint=hint
            )
    return AccessDenied(message, hint="see the server's log")


def _error_from_exception(where: str, error: Exception) -> OpsError:
    """Return the error for a request that was not sent or got no complete response."""
    from botocore import exceptions as boto_errors

    text = one_line(error)
    if isinstance(
        error, boto_errors.NoCredentialsError | boto_errors.PartialCredentialsError
    ):
        return UsageError(
            f"{where}: no credentials were found: {text}", hint=CREDENTIALS_HINT
        )
    if is_aws_login(error):
        return aws_login_unsupported(where)
    if isinstance(error, boto_errors.SSLError):
        return HostError(
            f"{where}: could not establish a trusted TLS connection: {text}",
            hint=(
                "set ca_bundle in ~/.aws/config to a file with the server's CA;"
                " AWS_CA_BUNDLE takes precedence"
            ),
        )
    if isinstance(
        error,
        boto_errors.ConnectionError
        | boto_errors.HTTPClientError
        | boto_errors.IncompleteReadError,
    ):
        return HostError(
            f"{where}: {text}",
            hint=(
                "check that the server is running and that backup.s3.endpoint is"
                " correct"
            ),
        )
    if isinstance(error, (*CREDENTIAL_ERRORS, boto_errors.CredentialRetrievalError)):
        return NoAccess(
            f"{where}: the credentials cannot be used: {text}", hint=RENEW_HINT
        )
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
