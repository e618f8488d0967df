"""Key pairs for encrypted stores."""

from pathlib import Path

import pyrage

from etcdops.config.settings import AgeSection


def age(tmp_path: Path) -> AgeSection:
    """Generate an age key pair, and write the secret key in age-keygen's format."""
    identity = pyrage.x25519.Identity.generate()
    path = tmp_path / "identity.txt"
    path.write_text(
        "# created: 2026-11-22T19:49:24Z\n# public key:"
        f" {identity.to_public()}\n{identity}\n"
    )
    path.chmod(0o600)
    return AgeSection(recipients=[str(identity.to_public())], identity=str(path))
