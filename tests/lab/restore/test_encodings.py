"""Restoring Kubernetes objects that are stored in newer encodings."""

import pytest

from tests.support.hosts import Hosts, members
from tests.support.kubernetes import control_plane
from tests.support.kubernetes.kubernetes_objects import (
    document,
    wait_for_garbage_collector,
)
from tests.support.projects import NewProject

pytestmark = [pytest.mark.third_party, pytest.mark.timeout(900)]

WITH_CBOR = "--feature-gates=CBORServingAndStorage=true"
PARTS = "widget/db secret/db-password configmap/settings"


def test_cbor_custom_resource_is_restored_with_its_dependents(
    project: NewProject, hosts: Hosts
) -> None:
    ours = project(tls=False, members=members()[:1])
    ours.inv("deploy").ok()
    with control_plane.running(ours, WITH_CBOR) as cluster:

        def uids() -> list[str]:
            words = f"get -n shop {PARTS} --ignore-not-found"
            listed = cluster.kubectl(f"{words} -o jsonpath='{{..metadata.uid}}'")
            return listed.split()

        wait_for_garbage_collector(cluster)
        cluster.create(document("Namespace", "shop"), document("Widget", "db", "shop"))
        widget = cluster.get("-n shop widget/db")
        cluster.create(document("ConfigMap", "settings", "shop", widget))
        hosts.eventually(lambda: len(uids()) == 3)
        before = uids()
        stored = ours.inv("get", "/registry/example.com/widgets/shop/", "--prefix").ok()
        assert r"db = \xd9\xd9\xf7" in stored.stdout

        for deleted, flags in (
            ("widget/db", ["--object=widget/db"]),
            ("namespace/shop", []),
        ):
            cluster.kubectl(f"delete -n shop {deleted}")
            hosts.eventually(lambda: not uids())
            done = ours.inv("restore-keys", "--namespace=shop", *flags, "--yes").ok()
            print(done.stderr, done.stdout)
            assert uids() == before
