"""gen-ca and gen-server-cert."""

from datetime import UTC, datetime
from pathlib import Path
from types import SimpleNamespace

import pytest

from etcdops.errors import UsageError
from etcdops.pki.keystore import Keystore
from etcdops.tasks.certificates import generate
from tests.support.builders.cluster_state import config
from tests.support.builders.keystore import make_ca
from tests.support.builders.runs import build_run


@pytest.mark.parametrize("has_key", [True, False])
def test_signing_requests_are_refused_if_the_ca_key_exists(
    tmp_path: Path, has_key: bool
) -> None:
    settings = config()
    store = Keystore(tmp_path, settings.pki)
    make_ca(store, datetime.now(UTC))
    for name in (
        "peer-ca.pem",
        "peer-ca-key.pem",
        *(() if has_key else ("ca-key.pem",)),
    ):
        (tmp_path / name).unlink()
    said: list[str] = []
    run = build_run(
        config=settings, keystore=store, ui=SimpleNamespace(result=said.append)
    )
    if has_key:
        with pytest.raises(UsageError, match="the CA's key is available"):
            generate.gen_server_cert(run, only_requests=True)
    else:
        generate.gen_server_cert(run, only_requests=True)
        assert (tmp_path / "members/etcd01/server.csr").exists()
        assert not (tmp_path / "members/etcd01/peer.csr").exists()
    assert (tmp_path / "peer-ca.pem").exists() != has_key
