"""What status and health report if they cannot log in or become root."""

import pytest

from tests.support.phrases import phrase
from tests.support.projects import NewProject


@pytest.mark.parametrize(
    ("user", "password"),
    [("opspw", ""), ("opspw", "wrong"), ("stranger", "")],
    ids=["no sudo password", "wrong sudo password", "unknown user"],
)
@pytest.mark.slow
def test_state_is_unknown(project: NewProject, user: str, password: str) -> None:
    ours = project(ssh={"user": user})
    ours.env["ETCDOPS_SUDO_PASSWORD"] = password
    status = ours.inv("status").failed(4)
    print(status.stdout, status.stderr)
    assert phrase("is unknown: login or sudo failed on") in status.lines[0]
    ours.inv("health", "--json").failed(4, phrase("the cluster's state is unknown"))
