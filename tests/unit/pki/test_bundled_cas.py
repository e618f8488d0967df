"""Which certificates in a CA file belong to the CA that issues."""

from etcdops.pki.bundled_cas import own_chain
from etcdops.pki.ca import CA
from etcdops.pki.read_certificate import to_pem
from tests.support.builders.certificates import IS_CA, certificate


def test_chain_has_every_parent_but_no_unrelated_ca() -> None:
    ours = certificate("CN=ours", IS_CA, issuer="CN=middle")
    middle = certificate("CN=middle", IS_CA, issuer="CN=root")
    root, other = certificate("CN=root", IS_CA), certificate("CN=other", IS_CA)
    ca = CA.load(to_pem([ours, other, root, middle]), None)
    assert own_chain(ca) == [ours, middle, root]
