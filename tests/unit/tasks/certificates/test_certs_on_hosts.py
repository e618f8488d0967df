"""The certs task, for certificates that are on the hosts."""

import pytest

from etcdops.errors import UsageError
from etcdops.tasks.certificates import certs
from tests.support.builders.runs import build_run


def test_unreadable_certificate_on_a_host_gets_no_advice_to_move_it(
    tmp_path, monkeypatch
) -> None:
    monkeypatch.chdir(tmp_path)
    der = ("etcd01:/etc/kubernetes/client.crt", None, b"\x30\x82\x01\x00")
    monkeypatch.setattr(certs, "_api_server_certificates", lambda run: [der])
    with pytest.raises(UsageError, match=r"^etcd01:/etc/.* it is DER") as error:
        certs.certs(build_run(), 0)
    assert not error.value.hint
