"""Detect the tool that set up an adopted cluster, and explain how to disable it."""

from __future__ import annotations

import re
from collections.abc import Sequence

from etcdops.tasks.adopt.running_etcd import RunningMember

# Keyed by a pattern to find in the unit or in etcd's configuration file. The first
# match wins.
ADVICE_BY_MARKER = {
    r"EnvironmentFile=-?/etc/etcd\.env": (
        "in Kubespray, add --skip-tags=etcd to every run of cluster.yml and"
        " upgrade-cluster.yml; in KubeKey, set etcd.type to external"
    ),
    "/opt/kube/bin/etcd": "in kubeasz, skip step 02 (etcd) from now on",
    "(?i)puppet": "in Puppet, remove the etcd class from these hosts",
    "(?i)ansible": "in Ansible, stop applying the etcd role to these hosts",
}
GENERIC_ADVICE = (
    "if Ansible, Puppet or a similar tool set it up, remove etcd from what it manages"
    " on these hosts"
)


def advice(members: Sequence[RunningMember]) -> str:
    """Return a sentence on how to keep the previous tool from managing etcd."""
    texts = "\n".join(member.unit_text + (member.config or "") for member in members)
    matches = (
        text for marker, text in ADVICE_BY_MARKER.items() if re.search(marker, texts)
    )
    return (
        "no other tool may write etcd's files or restart it after the first deploy:"
        f" {next(matches, GENERIC_ADVICE)}"
    )
