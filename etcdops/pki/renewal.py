"""The threshold for renewing a certificate and reporting that it expires soon."""

from __future__ import annotations

from datetime import datetime, timedelta

from etcdops.pki.read_certificate import CertInfo


def renew_from(info: CertInfo) -> datetime:
    """Return the time from which the certificate is due for renewal.

    The margin before expiry is a tenth of the lifetime (five weeks for a one-year
    certificate). It is at least a day, because some users run the task daily, but never
    more than half the lifetime.
    """
    lifetime = info.not_after - info.not_before
    margin = max(lifetime / 10, timedelta(days=1))
    return info.not_after - min(margin, lifetime / 2)
