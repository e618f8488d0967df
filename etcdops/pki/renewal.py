"""Determine when a certificate stops working, and when it is due for renewal."""

from datetime import datetime, timedelta

from etcdops.pki.extra_cas import certificates_in
from etcdops.pki.read_certificate import CertInfo, inspect, signed_by, to_pem

# upkeep fails while a renewal is due that it cannot do, which hides other failures.
MAX_RENEWAL_MARGIN = timedelta(days=90)


def renew_from(info: CertInfo) -> datetime:
    """Return the time from which the certificate is due for renewal."""
    return max(near_expiry_from(info), info.not_after - MAX_RENEWAL_MARGIN)


def near_expiry_from(info: CertInfo) -> datetime:
    """Return the time from which little of the certificate's lifetime is left.

    The margin before expiry is a tenth of the lifetime (five weeks for a one-year
    certificate). It is at least a day, because some users run the task daily, but never
    more than half the lifetime.
    """
    lifetime = info.not_after - info.not_before
    margin = max(lifetime / 10, timedelta(days=1))
    return info.not_after - min(margin, lifetime / 2)


def issuers_of(certificate_pem: bytes, cas_pem: bytes) -> list[CertInfo]:
    """Return the CAs that a certificate depends on, from its issuer to the root.

    Other CAs in ``cas_pem`` do not matter. If a CA was extended with the same key, its
    certificate that expires last counts.
    """
    candidates = certificates_in(certificate_pem + cas_pem)
    chain = candidates[:1]
    while signers := [ca for ca in candidates if signed_by(chain[-1], ca)]:
        issuer = max(signers, key=lambda ca: ca.not_valid_after_utc)
        if issuer in chain:
            break
        chain.append(issuer)
    return [inspect(to_pem([ca])) for ca in chain[1:]]


def valid_until(certificate_pem: bytes, cas_pem: bytes) -> datetime:
    """Return when the certificate or one of its CAs expires, whichever is first."""
    chain = [inspect(certificate_pem), *issuers_of(certificate_pem, cas_pem)]
    return min(info.not_after for info in chain)
