"""Describe what runs a member: a systemd unit, a container or a kubeadm pod.

The runtime determines where the member's data, binaries and logs are, and how it is
stopped and started. `inv adopt` records it in adopted.conf on the host, where member.sh
derives the same information from it. Each task declares which runtimes it supports.
"""

from collections.abc import Mapping
from dataclasses import dataclass, fields

from etcdops import paths

CONTAINERS = "docs/kubernetes.md#manage-etcd-in-containers"
MANUAL_REJOIN = "docs/adopt.md#rejoin-a-member-manually"
OLD_HOSTS = "docs/restore.md#handle-old-hosts-that-come-back"
RETIRE_MEMBER = "docs/members.md#retire-an-old-member"
REPAIR_BEFORE_ADOPTING = "docs/adopt.md#repair-a-cluster-before-adopting-it"


@dataclass(frozen=True)
class Runtime:
    """The base class of all runtimes, with the values that `inv adopt` recorded.

    Paths are as etcd sees them, which may be inside its container.
    """

    unit: str = ""  # the systemd unit, whose journal has the log; '' for a container
    manager: str = ""  # the tool that runs the container
    user: str = ""
    data_dir: str = ""
    version: str = ""
    token: str = ""
    endpoint: str = ""
    certificate: str = ""
    peer_certificate: str = ""

    is_adopted = True
    # If set, another tool issues the certificates, and only root can access the files.
    in_container = False
    # The plan lines for stop_member and start_member in member.sh.
    stop = "systemctl stop etcd  (on all hosts at once)"
    start = "systemctl start etcd"
    change_hint = ""  # the hint for a task that this runtime does not support

    @property
    def advice(self) -> str:
        """A short form of ``change_hint``, for use as one clause of a longer hint."""
        return f"{self.manager} runs this etcd, so change it there: docs/kubernetes.md"

    def bin_dir(self, version: str) -> str:
        """Return the directory of the binaries to use while the member is stopped.

        A stopped container's binaries are unavailable, so the task must install
        ``version`` on the host first.
        """
        return f"{paths.RELEASES}/{version}" if self.in_container else paths.CURRENT


class ManagedUnit(Runtime):
    """The etcd.service unit that `inv deploy` writes. Also used for a new host."""

    is_adopted = False


class AdoptedUnit(Runtime):
    """A unit that was set up without etcdops, until `inv deploy` replaces it."""

    change_hint = (
        "first run `inv deploy`; if a member's data is lost or differs, see"
        f" {MANUAL_REJOIN}"
    )


class Container(Runtime):
    """A container, such as Docker's or Podman's, that etcdops never stops or starts."""

    in_container = True

    @property
    def change_hint(self) -> str:  # type: ignore[override]
        return f"use {self.manager} for this, on one member at a time: see {CONTAINERS}"


class KubeadmPods(Runtime):
    """A static pod that is stopped and started together with the host's API server."""

    in_container = True
    stop = "move the etcd and API server manifests away"
    start = "move the etcd and API server manifests back"
    change_hint = (
        "on its hosts, kubeadm upgrade changes the release and renews the"
        " certificates, and kubeadm join and reset change the members; to run etcd"
        " with systemd instead: `inv deploy --from-kubeadm`"
    )


MANAGED_UNIT = ManagedUnit(paths.SERVICE, user=paths.USER, data_dir=paths.DATA_DIR)


def parse(record: Mapping[str, str]) -> Runtime:
    """Return the runtime that the variables in adopted.conf describe.

    An empty ``record`` means that etcdops manages the unit.
    """
    if not record:
        return MANAGED_UNIT
    kinds = {"": AdoptedUnit, "kubeadm": KubeadmPods}
    kind = kinds.get(record.get("MANAGER", ""), Container)
    return kind(*(record.get(field.name.upper(), "") for field in fields(kind)))
