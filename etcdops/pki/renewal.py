"""When a certificate is renewed, and reported as one that ends soon."""

from __future__ import annotations

from datetime import datetime, timedelta

from etcdops.pki.read_certificate import CertInfo


def renew_from(info: CertInfo) -> datetime:
    """A tenth of its lifetime before the end, which is five weeks for a year.

    At least a day, because some users run the task daily; at most half the lifetime.
    """
    lifetime = info.not_after - info.not_before
    margin = max(lifetime / 10, timedelta(days=1))
    return info.not_after - min(margin, lifetime / 2)
