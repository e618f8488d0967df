"""The tool that has set up an adopted cluster, and what to switch off there."""

from __future__ import annotations

import re
from collections.abc import Sequence

from etcdops.tasks.adopt.running_etcd import RunningMember

# By its sign in the unit or in etcd's configuration file. The first that fits counts.
ADVICE_BY_MARKER = {
    r"EnvironmentFile=-?/etc/etcd\.env": (
        "in Kubespray, add --skip-tags=etcd to every run of cluster.yml and"
        " upgrade-cluster.yml; in KubeKey, set etcd.type to external"
    ),
    "/opt/kube/bin/etcd": "in kubeasz, leave out step 02 (etcd) from now on",
    "(?i)puppet": "in Puppet, remove the class for etcd from these hosts",
    "(?i)ansible": "in Ansible, no longer apply the role for etcd to these hosts",
}
GENERIC_ADVICE = (
    "if Ansible, Puppet or the like has set it up, remove etcd from what it manages on"
    " these hosts"
)


def advice(members: Sequence[RunningMember]) -> str:
    """One sentence for the operator."""
    texts = "\n".join(member.unit_text + (member.config or "") for member in members)
    matches = (
        text for marker, text in ADVICE_BY_MARKER.items() if re.search(marker, texts)
    )
    return (
        "no other tool may write the files of etcd or restart it after the first"
        f" deploy: {next(matches, GENERIC_ADVICE)}"
    )
