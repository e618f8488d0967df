"""Detect the tool that set up an adopted cluster, and explain how to disable it."""

import re
from collections.abc import Sequence

from etcdops import paths
from etcdops.tasks.adopt.running_etcd import RunningMember

# Keyed by a pattern to find in the unit or in etcd's settings. The first match wins.
ADVICE_BY_MARKER = {
    r"EnvironmentFile=-?/etc/etcd\.env": (
        "in Kubespray, add --skip-tags=etcd to every playbook, including cluster.yml,"
        " scale.yml and upgrade-cluster.yml, and keep /etc/ssl/etcd/ssl on every host"
        " (docs/adopt.md#kubespray); in KubeKey, set etcd.type to external"
    ),
    r"/etc/etcd/tls/server\.crt|etcd-postgres-cluster": (
        "in Autobase, set dcs_exists: true and patroni_etcd_hosts, and with TLS also"
        " etcd_tls_enable: true (docs/adopt.md#autobase)"
    ),
    "/opt/kube/bin/etcd": "in kubeasz, skip step 02 (etcd) from now on",
    "(?i)puppet": "in Puppet, remove the etcd class from these hosts",
    "(?i)ansible": "in Ansible, stop applying the etcd role to these hosts",
}
GENERIC_ADVICE = "remove etcd from Ansible or any similar tool"
# With cluster.data_dir, the data is mounted at this path, so a purge still reaches it.
PACKAGE_WARNING = (
    f"never purge an old etcd package: that deletes the live data in {paths.STATE_DIR},"
    " and removing it stops the member"
)


def advice(members: Sequence[RunningMember]) -> str:
    """Return a sentence on how to keep the previous tool from managing etcd."""
    texts = "\n".join(
        f"{member.unit_text} {member.config} {member.environ}" for member in members
    )
    matches = (
        text for marker, text in ADVICE_BY_MARKER.items() if re.search(marker, texts)
    )
    return (
        "no other tool may write etcd's files or restart it after the first deploy:"
        f" {next(matches, GENERIC_ADVICE)}"
    )
