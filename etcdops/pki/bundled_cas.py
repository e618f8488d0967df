"""Tell a CA from the other CAs that share its certificate file.

A ca.pem that was copied from a host also has the CAs that `inv trust-ca` added. Unless
they are in pki.dir/trusted as well, a rotation drops them.
"""

from cryptography import x509

from etcdops.pki.ca import CA


def own_certificates(ca: CA) -> list[x509.Certificate]:
    """Return the certificates of the issuing CA, which is the first without a key."""
    first = ca.issuers[0].subject
    return [issuer for issuer in ca.issuers if ca.key_pem or issuer.subject == first]


def own_chain(ca: CA) -> list[x509.Certificate]:
    """Return ``own_certificates``, and their parents in the same file."""
    chain = own_certificates(ca)
    for child in chain:  # also visits the parents that it appends
        chain += [
            parent
            for parent in ca.bundle
            if parent.subject == child.issuer and parent not in chain
        ]
    return chain
