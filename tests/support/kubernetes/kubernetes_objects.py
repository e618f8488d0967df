"""A sample application for a real Kubernetes cluster, and queries of its state."""

from typing import Any

from tests.support.kubernetes.kubernetes_cluster import BUSYBOX, Kubernetes

Document = dict[str, Any]
DEFINITION = "widgets.example.com"
# The kinds in the application whose objects no controller replaces.
KINDS = (
    "configmaps,deployments,persistentvolumeclaims,rolebindings,secrets,"
    "serviceaccounts,services,statefulsets,widgets"
)
GROUPS = {
    "ClusterRole": "rbac.authorization.k8s.io/",
    "CustomResourceDefinition": "apiextensions.k8s.io/",
    "Deployment": "apps/",
    "RoleBinding": "rbac.authorization.k8s.io/",
    "StatefulSet": "apps/",
    "StorageClass": "storage.k8s.io/",
    "Widget": "example.com/",
}


def document(
    kind: str,
    name: str,
    namespace: str = "",
    owner: Document | None = None,
    **rest: Any,
) -> Document:
    metadata: Document = {"name": name, "namespace": namespace}
    if owner:
        reference = {field: owner[field] for field in ("apiVersion", "kind")}
        reference |= {field: owner["metadata"][field] for field in ("name", "uid")}
        metadata["ownerReferences"] = [reference]
    version = f"{GROUPS.get(kind, '')}v1"
    return {"apiVersion": version, "kind": kind, "metadata": metadata, **rest}


def define_widgets(cluster: Kubernetes) -> None:
    schema = {"openAPIV3Schema": {"type": "object"}}
    spec = {
        "group": "example.com",
        "scope": "Namespaced",
        "names": {"kind": "Widget", "plural": "widgets"},
        "versions": [{"name": "v1", "served": True, "storage": True, "schema": schema}],
    }
    cluster.create(document("CustomResourceDefinition", DEFINITION, spec=spec))
    cluster.kubectl(f"wait --for=condition=Established crd/{DEFINITION}")


def wait_for_garbage_collector(cluster: Kubernetes) -> None:
    """Wait until the garbage collector discovers widgets; it polls every 30 s."""
    cluster.create(document("Widget", "probe", "default"))
    cluster.kubectl("delete widget probe --cascade=foreground")


def pod_template(name: str, **container: Any) -> Document:
    """Return the spec fields that a Deployment and a StatefulSet share."""
    spec = {
        "terminationGracePeriodSeconds": 1,
        "containers": [{"name": name, "image": BUSYBOX, **container}],
    }
    return {
        "selector": {"matchLabels": {"app": name}},
        "template": {"metadata": {"labels": {"app": name}}, "spec": spec},
    }


def open_shop(cluster: Kubernetes, namespace: str, settings: int = 1) -> None:
    """Create the sample application, and wait until it is running.

    It has a Deployment, a StatefulSet that owns its claim, and a Widget that owns a
    Secret and ``settings`` ConfigMaps, as an operator would create them.
    """
    room = {"accessModes": ["ReadWriteOnce"], "storageClassName": namespace}
    size = {"storage": "1Mi"}
    claim = {
        "metadata": {"name": "data"},
        "spec": {**room, "resources": {"requests": size}},
    }
    volume = {**room, "capacity": size, "hostPath": {"path": f"/var/lib/{namespace}"}}
    database = {
        **pod_template("db", volumeMounts=[{"name": "data", "mountPath": "/data"}]),
        "volumeClaimTemplates": [claim],
        "persistentVolumeClaimRetentionPolicy": {"whenDeleted": "Delete"},
    }
    service = {"selector": {"app": "web"}, "ports": [{"port": 80}], "type": "NodePort"}
    role = {"kind": "ClusterRole", "name": "view"}
    cluster.create(
        document("Namespace", namespace),
        document("PersistentVolume", namespace, spec=volume),
        document("Deployment", "web", namespace, spec=pod_template("web")),
        document("StatefulSet", "db", namespace, spec=database),
        document("Service", "web", namespace, spec=service),
        document("RoleBinding", "readers", namespace, roleRef=role),
        document("Widget", "till", namespace),
    )
    widget = cluster.get(f"widget till --namespace={namespace}")
    cluster.create(
        document("Secret", "till-key", namespace, widget, stringData={"pin": "4711"}),
        *(
            document(
                "ConfigMap", f"setting-{number}", namespace, widget, data={"a": "1"}
            )
            for number in range(settings)
        ),
    )
    cluster.hosts.eventually(lambda: serves(cluster, namespace), 180)


def serves(cluster: Kubernetes, namespace: str) -> bool:
    """Return whether the claim is bound and both pods are running.

    The pods are checked against containerd, because a restored status may be stale.
    """
    pods = cluster.get(f"pods --namespace={namespace}")["items"]
    claims = cluster.get(f"persistentvolumeclaims --namespace={namespace}")["items"]
    listed = cluster.hosts.each("ctr --namespace=k8s.io tasks list", cluster.nodes)
    tasks = [line.split() for text in listed.values() for line in text.splitlines()]
    running = {f"containerd://{task[0]}" for task in tasks if task[-1] == "RUNNING"}
    containers = [
        status.get("containerID")
        for pod in pods
        if "deletionTimestamp" not in pod["metadata"]
        for status in pod["status"].get("containerStatuses", ())
    ]
    is_bound = [claim["status"]["phase"] for claim in claims] == ["Bound"]
    return is_bound and len(running.intersection(containers)) == len(pods) == 2


def contents(cluster: Kubernetes, namespace: str, name: str = "etcd01") -> Document:
    """Return the UID, data and spec of the namespace and of each object in it.

    They are read from the API server on the host ``name``.
    """
    items = cluster.get(f"{KINDS} --namespace={namespace}", name)["items"]
    return {
        f"{item['kind']} {item['metadata']['name']}": (
            item["metadata"]["uid"],
            item["metadata"].get("deletionTimestamp"),
            item.get("data"),
            item.get("spec"),
        )
        for item in (*items, cluster.get(f"namespace {namespace}", name))
    }
