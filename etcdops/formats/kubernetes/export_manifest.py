"""Convert a stored object to a manifest that `kubectl apply` accepts."""

import base64
import io
import json
import re
import sys
from collections.abc import Callable
from typing import Any
from urllib.parse import quote

from ruamel.yaml import YAML
from ruamel.yaml.representer import SafeRepresenter

from etcdops.formats.etcd_files.protobuf import read_fields, repeated_field
from etcdops.formats.kubernetes.encodings import PROTOBUF, decompress
from etcdops.formats.kubernetes.keys import ObjectRef

Document = dict[str, Any]

# The API server sets the remaining metadata, except for owner references. Those are
# omitted because Kubernetes immediately deletes an object whose owners do not exist.
KEPT_METADATA = ("name", "namespace", "labels", "annotations", "finalizers")
LAST_APPLIED = "kubectl.kubernetes.io/last-applied-configuration"
ADDED_BY_DELETION = (
    "foregroundDeletion",
    "orphan",
    "customresourcecleanup.apiextensions.k8s.io",
)
# CustomResourceDefinition fields that v1beta1 stores only once if they are the same for
# all versions, mapped to their per-version names in v1.
PER_VERSION = {
    "validation": "schema",
    "subresources": "subresources",
    "additionalPrinterColumns": "additionalPrinterColumns",
    "selectableFields": "selectableFields",
}
# kubectl reads YAML 1.1, in which an unquoted "no" is false and 010 is 8.
NEEDS_NO_QUOTES = re.compile(
    r"(?!(y|n|yes|no|on|off|true|false|null)$)[a-z/][\w./+=-]*", re.IGNORECASE
)


def to_document(value: bytes) -> Document | None:
    """Decode an unencrypted value, or return None if that would require its schema."""
    value = decompress(value)
    is_protobuf = value.startswith(PROTOBUF)
    document = _from_protobuf(value) if is_protobuf else json.loads(value)
    if not document:
        return None
    document["metadata"] = _for_new_object(document["metadata"])
    # The API server stores these two kinds in a version that its API does not accept.
    if document["apiVersion"] == "apiextensions.k8s.io/v1beta1":
        document["apiVersion"] = "apiextensions.k8s.io/v1"
        _convert_definition(document["spec"])
    elif document["apiVersion"] == "apiregistration.k8s.io/v1beta1":
        document["apiVersion"] = "apiregistration.k8s.io/v1"
    return document


def api_path(ref: ObjectRef, value: bytes) -> str:
    """Return the API path for creating an object that is stored as protobuf.

    An example is /apis/apps/v1/namespaces/shop/deployments.
    """
    _, envelope = read_fields(decompress(value).removeprefix(PROTOBUF))
    _, type_ = read_fields(envelope[1])
    version = type_[1].decode(errors="replace")
    api = "apis" if "/" in version else "api"
    namespace = f"namespaces/{ref.namespace}/" if ref.namespace else ""
    resource, _, _ = ref.resource.partition(".")
    return quote(f"/{api}/{version}/{namespace}{resource}")


def _for_new_object(metadata: Document) -> Document:
    (metadata.get("annotations") or {}).pop(LAST_APPLIED, None)
    finalizers = metadata.get("finalizers") or ()
    metadata["finalizers"] = [
        finalizer for finalizer in finalizers if finalizer not in ADDED_BY_DELETION
    ]
    return {name: metadata[name] for name in KEPT_METADATA if metadata.get(name)}


def _convert_definition(spec: Document) -> None:
    """Convert the spec of a CustomResourceDefinition from v1beta1 to v1 in place."""
    spec.pop("version", None)
    shared = {new: spec.pop(old) for old, new in PER_VERSION.items() if old in spec}
    for version in spec["versions"]:
        version.update(shared)
        for column in version.get("additionalPrinterColumns", ()):
            if "JSONPath" in column:
                column["jsonPath"] = column.pop("JSONPath")
    conversion = spec.get("conversion", {})
    if "webhookClientConfig" in conversion:
        conversion["webhook"] = {
            "clientConfig": conversion.pop("webhookClientConfig"),
            "conversionReviewVersions": conversion.pop("conversionReviewVersions"),
        }


def _from_protobuf(value: bytes) -> Document | None:
    """Decode a Secret or ConfigMap, or return None for any other kind.

    The field numbers are from k8s.io/api.
    """
    _, envelope = read_fields(value.removeprefix(PROTOBUF))
    _, type_ = read_fields(envelope[1])
    kind = type_[2].decode()
    body = envelope[2]
    numbers, strings = read_fields(body)
    if kind == "Secret":
        content = {
            "type": strings[3].decode(),
            "data": _map(body, 2, _base64),
            "immutable": bool(numbers[5]),
        }
    elif kind == "ConfigMap":
        content = {
            "data": _map(body, 2),
            "binaryData": _map(body, 3, _base64),
            "immutable": bool(numbers[4]),
        }
    else:
        return None
    return {
        "apiVersion": type_[1].decode(),
        "kind": kind,
        "metadata": _metadata(strings[1]),
        **{name: part for name, part in content.items() if part},
    }


def _metadata(message: bytes) -> Document:
    _, strings = read_fields(message)
    return {
        "name": strings[1].decode(),
        "namespace": strings[3].decode(),
        "labels": _map(message, 11),
        "annotations": _map(message, 12),
        "finalizers": [name.decode() for name in repeated_field(message, 14)],
    }


def _map(
    message: bytes, number: int, to_text: Callable[[bytes], str] = bytes.decode
) -> dict[str, str]:
    entries = map(read_fields, repeated_field(message, number))
    return {entry[1].decode(): to_text(entry[2]) for _, entry in entries}


def _base64(data: bytes) -> str:
    return base64.b64encode(data).decode()


class _Representer(SafeRepresenter):
    def ignore_aliases(self, data: Any) -> bool:
        return True

    def represent_text(self, text: str) -> Any:
        """Write a word unquoted, ordinary lines as a block, and the rest in quotes."""
        is_printable = text.replace("\n", "").isprintable()
        has_plain_ends = text.strip() == text.removesuffix("\n")
        style: str | None = '"'
        if NEEDS_NO_QUOTES.fullmatch(text):
            style = None
        elif "\n" in text.strip() and is_printable and has_plain_ends:
            style = "|"
        return self.represent_scalar("tag:yaml.org,2002:str", text, style)


_Representer.add_representer(str, _Representer.represent_text)


def to_yaml(document: Document) -> bytes:
    yaml = YAML(typ="safe", pure=True)
    yaml.Representer = _Representer
    yaml.default_flow_style = False
    yaml.width = sys.maxsize
    stream = io.BytesIO()
    yaml.dump(document, stream)
    return stream.getvalue()
