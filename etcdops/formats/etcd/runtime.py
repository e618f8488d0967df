"""Who runs a member: where its data, binaries and log are, and how it stops and starts.

There is a class for each kind. The record of `inv adopt` on a host says which it is,
and member.sh gives the same answers there. hosts/runtime_support.py says which tasks
work with which kind.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, fields

from etcdops import paths


@dataclass(frozen=True)
class Runtime:
    """The fields are those of adopted.conf, as they were at `inv adopt`.

    The paths are those that etcd sees, which may be in its container.
    """

    unit: str = ""  # of systemd, whose journal has the log; a container has none
    manager: str = ""  # the tool that runs the container
    user: str = ""
    data_dir: str = ""
    version: str = ""
    token: str = ""
    endpoint: str = ""
    certificate: str = ""
    peer_certificate: str = ""

    is_adopted = True
    # Then another tool issues its certificates, and only root can reach its files.
    in_container = False
    # how a plan says what stop_member and start_member of member.sh do
    stop = "systemctl stop etcd  (on all hosts at once)"
    start = "systemctl start etcd"
    change_hint = ""  # what to do where a task is refused

    @property
    def advice(self) -> str:
        """A short ``change_hint``, for a line among others."""
        return f"{self.manager} runs this etcd, so change it there: docs/kubernetes.md"

    def bin_dir(self, version: str) -> str:
        """The folder with the binaries that work on its data while it is stopped.

        Those of a container are gone then, so a task installs ``version`` first.
        """
        return f"{paths.RELEASES}/{version}" if self.in_container else paths.CURRENT


class ManagedUnit(Runtime):
    """etcd.service as `inv deploy` writes it. A new host counts as this kind, too."""

    is_adopted = False


class AdoptedUnit(Runtime):
    """A unit that somebody else has set up, until `inv deploy` replaces it."""

    change_hint = "first run `inv deploy`; if a member has lost its data: docs/adopt.md"


class Container(Runtime):
    """A container, as of Docker or Podman, which etcdops neither stops nor starts."""

    in_container = True

    @property
    def change_hint(self) -> str:  # type: ignore[override]
        return f"on its hosts, change and restart its container with {self.manager}"


class KubeadmPods(Runtime):
    """A static pod, which stops and starts together with the API server of its host."""

    in_container = True
    stop = "move the manifests of etcd and the API server away"
    start = "move the manifests of etcd and the API server back"
    change_hint = (
        "on its hosts, kubeadm upgrade changes the release and renews the"
        " certificates, and kubeadm join and reset change the members; to run etcd"
        " with systemd instead: `inv deploy --from-kubeadm`"
    )


MANAGED_UNIT = ManagedUnit(paths.SERVICE, user=paths.USER, data_dir=paths.DATA_DIR)


def parse(record: Mapping[str, str]) -> Runtime:
    """Who runs the member, by the variables of its adopted.conf; ours has none."""
    if not record:
        return MANAGED_UNIT
    kinds = {"": AdoptedUnit, "kubeadm": KubeadmPods}
    kind = kinds.get(record.get("MANAGER", ""), Container)
    return kind(*(record.get(field.name.upper(), "") for field in fields(kind)))
