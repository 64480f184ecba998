"""Reads kind's config file, and plans the cluster that it describes.

A field that the stand-in cannot honor is an error, because a suite that needs the field would test something else without
it. The user can accept that with --ignore-field.

Upstream: pkg/apis/config/v1alpha4 and pkg/internal/apis/config in kind.
"""

from __future__ import annotations

import os
import re
from collections import Counter
from collections.abc import Collection, Mapping, Sequence
from ipaddress import ip_address
from typing import Any, NamedTuple

from apiserver.features import DEFAULT_VERSION, RELEASES, find_nearest, parse_pin
from kvcluster.support.encoding.document_files import read_documents, read_first_document
from kvcluster.support.encoding.documents import DocumentError, Scalar
from kvcluster.support.errors import ConfigError, KvClusterError

API_VERSION = "kind.x-k8s.io/v1alpha4"
DEFAULT_NAME = "kind"
CONTROL_PLANE, WORKER = "control-plane", "worker"
OPTIONS_VARIABLE = "KVCLUSTER_KIND_OPTIONS"
NAME_PATTERN = "^[a-z0-9.-]+$"
KUBEADM_VERSIONS = ("kubeadm.k8s.io/v1beta3", "kubeadm.k8s.io/v1beta4")
INIT, JOIN = "InitConfiguration", "JoinConfiguration"
"""The documents with which kubeadm sets up the first node of the control plane, and all other nodes."""

FIELDS: Mapping[str, Mapping[str, type]] = {
    "Cluster": {
        "apiVersion": str, "kind": str, "name": str, "nodes": list, "networking": dict, "featureGates": dict,
        "runtimeConfig": dict, "kubeadmConfigPatches": list, "kubeadmConfigPatchesJSON6902": list,
        "containerdConfigPatches": list, "containerdConfigPatchesJSON6902": list,
    },
    "Node": {
        "role": str, "image": str, "labels": dict, "extraMounts": list, "extraPortMappings": list,
        "kubeadmConfigPatches": list, "kubeadmConfigPatchesJSON6902": list,
    },
    "Mount": {"hostPath": str, "containerPath": str, "readOnly": bool, "selinuxRelabel": bool, "propagation": str},
    "PortMapping": {"containerPort": int, "hostPort": int, "listenAddress": str, "protocol": str},
    "Networking": {
        "ipFamily": str, "apiServerPort": int, "apiServerAddress": str, "podSubnet": str, "serviceSubnet": str,
        "disableDefaultCNI": bool, "kubeProxyMode": str, "dnsSearch": list,
    },
}  # fmt: skip
"""The fields of each type of the config file."""
YAML_TYPES: Mapping[type, str] = {
    str: "a single value",
    bool: "true or false, without quotes",
    int: "a whole number, without quotes",
    list: "a list",
    dict: "a mapping",
}
_QUOTED_BOOLEANS = {
    **dict.fromkeys(("y", "Y", "yes", "Yes", "YES", "on", "On", "ON"), True),
    **dict.fromkeys(("n", "N", "no", "No", "NO", "off", "Off", "OFF"), False),
}
"""The words that kind 0.31 accepts for a boolean field even in quotes, unlike "true" and "false"."""


class Unsupported(NamedTuple):
    """Why the stand-in cannot honor a field, and the values that it can honor nevertheless."""

    reason: str
    harmless: tuple[str, ...] = ()


_NO_KUBEADM = Unsupported(f"kubeadm does not run; use `labels` for nodes, and {OPTIONS_VARIABLE} for the API server")
_NO_CONTAINERD = Unsupported("containerd is not configurable; a registry on localhost needs no configuration")
UNSUPPORTED = {
    "kubeadmConfigPatches": Unsupported(f"a patch may set only node-labels; use {OPTIONS_VARIABLE} for the API server"),
    "kubeadmConfigPatchesJSON6902": _NO_KUBEADM,
    "containerdConfigPatches": _NO_CONTAINERD,
    "containerdConfigPatchesJSON6902": _NO_CONTAINERD,
    "extraMounts": Unsupported("simulated nodes have no files, unlike those of --runtime process or cri"),
    "propagation": Unsupported("what pods mount never reaches the host", ("None", "HostToContainer")),
    "extraPortMappings": Unsupported("simulated nodes have no ports, unlike those of --runtime process or cri"),
    "ipFamily": Unsupported("nodes and pods have only IPv4 addresses", ("ipv4",)),
    "podSubnet": Unsupported("the nodes choose the addresses of pods", ("10.244.0.0/16",)),
    "disableDefaultCNI": Unsupported("no other network plugin can run"),
    "kubeProxyMode": Unsupported("kube-proxy does not run", ("iptables",)),
    "dnsSearch": Unsupported("the nodes have no DNS settings of their own"),
}


class KindError(KvClusterError):
    """A command of the stand-in has failed. It prints the message after "ERROR: ", and exits with 1."""


class Mount(NamedTuple):
    """An entry of a node's `extraMounts`. `host_path` is absolute."""

    host_path: str
    container_path: str
    read_only: bool


class PortMapping(NamedTuple):
    """An entry of a node's `extraPortMappings`. A `host_port` of 0 stands for any free port."""

    address: str
    host_port: int
    container_port: int
    protocol: str


class _Patch(NamedTuple):
    """An entry of `kubeadmConfigPatches`.

    Attributes:
        kind: The document that it changes; "" if it sets no labels.
        labels: The value of the kubelet's flag node-labels.
        is_supported: Whether it sets nothing else.
    """

    kind: str
    labels: dict[str, str]
    is_supported: bool


class Node(NamedTuple):
    """A node of the config file, with the name that kind gives its container."""

    name: str
    role: str
    image: str
    labels: Mapping[str, str]
    mounts: Sequence[Mount]
    ports: Sequence[PortMapping]


class ClusterConfig(NamedTuple):
    """A validated config file.

    Attributes:
        flags: The flags of `apiserver up` that its fields stand for.
        unsupported: The names of its fields that the stand-in cannot honor, at least with simulated nodes.
    """

    name: str
    nodes: list[Node]
    flags: list[str]
    unsupported: list[str]


def read_config(content: bytes | None, name: str, image: str) -> ClusterConfig:
    """Parses a config file; None stands for kind's default. `name` and `image` override it unless they are empty.

    Raises:
        KindError: kind would reject the file.
    """
    cluster = {} if content is None else _parse(content)
    networking = _check_fields(cluster.get("networking", {}), "Networking")
    entries = [_check_fields(entry, "Node") for entry in cluster.get("nodes", [{}])]
    name = name or cluster.get("name", DEFAULT_NAME)
    check_name(name)

    nodes = []
    all_mounts = []
    all_patches = []
    counts: Counter[str] = Counter()
    for index, entry in enumerate(entries):
        role = entry.get("role", CONTROL_PLANE)
        if role not in (CONTROL_PLANE, WORKER):
            raise KindError(f'invalid configuration for node {index}: "{role}" is not a valid node role')
        counts[role] += 1
        number = str(counts[role]) if counts[role] > 1 else ""
        labels = _decode_mapping(entry, "labels", str)
        patches = [*_read_patches(cluster), *_read_patches(entry)]
        all_patches += patches
        own_kind = INIT if role == CONTROL_PLANE and counts[role] == 1 else JOIN
        for patch in patches:
            if patch.kind == own_kind:
                labels = patch.labels  # kind passes `labels` in the same flag, so a patch replaces them.
        ports = [_read_port(_check_fields(port, "PortMapping")) for port in entry.get("extraPortMappings", ())]
        mount_entries = [_check_fields(mount, "Mount") for mount in entry.get("extraMounts", ())]
        all_mounts += mount_entries
        mounts = [_read_mount(mount) for mount in mount_entries]
        nodes.append(Node(f"{name}-{role}{number}", role, image or entry.get("image", ""), labels, mounts, ports))
    if not counts[CONTROL_PLANE]:
        raise KindError(f"must have at least one {CONTROL_PLANE} node")

    unsupported = []
    for fields in (cluster, networking, *entries, *all_mounts):
        for field, value in fields.items():
            if field in UNSUPPORTED and value not in UNSUPPORTED[field].harmless and field not in unsupported:
                unsupported.append(field)
    if all_patches and all(patch.is_supported for patch in all_patches):
        unsupported.remove("kubeadmConfigPatches")
    return ClusterConfig(name, nodes, _build_flags(cluster, networking), unsupported)


def check_name(name: str) -> None:
    """Raises KindError for a name that kind rejects."""
    if not re.fullmatch(NAME_PATTERN, name):
        raise KindError(f"'{name}' is not a valid cluster name, cluster names must match `{NAME_PATTERN}`")


def _parse(content: bytes) -> dict[str, Any]:
    try:
        first = read_first_document(content, is_typed=True)
    except DocumentError as error:
        raise KindError(f"unable to decode config: {error}") from None
    if first.duplicates:
        duplicate = first.duplicates[0]
        raise KindError(
            f'unable to decode config: line {duplicate.line}: mapping key "{duplicate.key}" already defined'
        )
    document = first.value or {}
    if not isinstance(document, dict):
        raise KindError("unable to decode config: it must be a mapping")
    if document.get("apiVersion") != API_VERSION:
        raise KindError(f"unknown apiVersion: {document.get('apiVersion') or ''}")
    if document.get("kind") != "Cluster":
        raise KindError(f"unknown kind {document.get('kind') or ''} for apiVersion: {API_VERSION}")
    return _check_fields(document, "Cluster")


def _check_fields(fields: object, type_name: str) -> dict[str, Any]:
    """Returns the fields that are not empty. Raises KindError for an unknown field, or a value of the wrong type."""
    if not isinstance(fields, dict):
        raise KindError(f"unable to decode config: a v1alpha4.{type_name} must be a mapping")
    decoded = {}
    for field, value in fields.items():
        expected = FIELDS[type_name].get(field)
        if expected is None:
            raise KindError(f"unable to decode config: field {field} not found in type v1alpha4.{type_name}")
        decoded[field] = _decode(value, expected, f"field {field}")
    return {field: value for field, value in decoded.items() if value}


def _decode(value: object, expected: type, name: str) -> Any:
    """Converts a value to the type of its field, as Go does; null is the zero value. `name` is for the KindError."""
    if value is None:
        return expected()
    meaning = value.value if isinstance(value, Scalar) else value
    if expected is str and isinstance(value, str):
        return str(value)
    if type(meaning) is expected:
        return meaning
    if expected is bool and isinstance(meaning, str) and meaning in _QUOTED_BOOLEANS:
        return _QUOTED_BOOLEANS[meaning]
    if expected is int and isinstance(meaning, float) and meaning.is_integer():
        return int(meaning)
    raise KindError(f"unable to decode config: {name} must be {YAML_TYPES[expected]}")


def _decode_mapping(fields: Mapping[str, Any], field: str, expected: type) -> dict[str, Any]:
    """Returns the mapping in a field such as `labels`. Raises KindError unless its values have the expected type."""
    return {key: _decode(value, expected, f"{field}.{key}") for key, value in fields.get(field, {}).items()}


def _read_mount(fields: Mapping[str, Any]) -> Mount:
    """As in kind, a relative hostPath starts at the working directory. selinuxRelabel has no effect: pods have no labels."""
    if "hostPath" not in fields or "containerPath" not in fields:
        raise KindError("each entry of extraMounts needs a hostPath and a containerPath")
    return Mount(os.path.abspath(fields["hostPath"]), fields["containerPath"], fields.get("readOnly", False))


def _read_port(fields: Mapping[str, Any]) -> PortMapping:
    """The default address is 127.0.0.1, although kind listens on all addresses."""
    host_port, container_port = fields.get("hostPort", 0), fields.get("containerPort", 0)
    if host_port == -1:  # in kind, both -1 and 0 mean any free port
        host_port = 0
    for number, lowest in ((host_port, 0), (container_port, 1)):
        if not lowest <= number <= 65535:
            raise KindError(f"extraPortMappings: invalid port number: {number}")
    protocol = fields.get("protocol", "TCP").upper()
    if protocol not in ("TCP", "UDP", "SCTP"):
        raise KindError(f"extraPortMappings: unknown protocol: {fields['protocol']}")
    try:
        address = ip_address(fields.get("listenAddress", "127.0.0.1"))
    except ValueError as error:
        raise KindError(f"extraPortMappings: {error}") from None
    return PortMapping(str(address), host_port, container_port, protocol)


def _read_patches(fields: Mapping[str, Any]) -> list[_Patch]:
    """Reads the kubeadmConfigPatches of the cluster or of a node."""
    patches = []
    for text in fields.get("kubeadmConfigPatches", ()):
        if not isinstance(text, str):
            raise KindError("unable to decode config: each entry of kubeadmConfigPatches must be a string")
        try:
            documents = read_documents(text.encode())  # kind converts a patch to JSON, by the rules of Kubernetes
        except DocumentError as error:
            raise KindError(f"unable to decode kubeadmConfigPatches: {error}") from None
        patches += [_read_patch(document.value) for document in documents if document.value]
    return patches


def _read_patch(document: object) -> _Patch:
    without_labels = _Patch("", {}, is_supported=False)
    match document:
        case {"kind": kind, "nodeRegistration": {"kubeletExtraArgs": flags, **other_settings}, **other_fields}:
            version = other_fields.pop("apiVersion", KUBEADM_VERSIONS[0])
        case _:
            return without_labels
    if kind not in (INIT, JOIN) or version not in KUBEADM_VERSIONS:
        return without_labels

    match flags:  # They are a mapping in v1beta3, and a list in v1beta4.
        case {"node-labels": str(value)} | [{"name": "node-labels", "value": str(value)}]:
            pairs = filter(None, value.split(","))
        case _:
            return without_labels
    labels = {}
    for pair in pairs:
        key, separator, label = pair.partition("=")
        if not separator:
            raise KindError(f'kubeadmConfigPatches: "{pair}" in node-labels must have the form KEY=VALUE')
        labels[key.strip()] = label.strip()
    return _Patch(kind, labels, is_supported=len(flags) == 1 and not other_settings and not other_fields)


def _build_flags(cluster: Mapping[str, Any], networking: Mapping[str, Any]) -> list[str]:
    flags = []
    for gate, is_enabled in _decode_mapping(cluster, "featureGates", bool).items():
        flags.append(f"--feature-gates={gate}={str(is_enabled).lower()}")
    for key, value in _decode_mapping(cluster, "runtimeConfig", str).items():
        flags.append(f"--runtime-config={key}={value}")
    if "apiServerAddress" in networking:
        flags.append(f"--host={networking['apiServerAddress']}")
    if networking.get("apiServerPort", -1) != -1:  # in kind, both -1 and 0 mean any free port
        flags.append(f"--port={networking['apiServerPort']}")
    if "serviceSubnet" in networking:
        flags.append(f"--service-cluster-ip-range={networking['serviceSubnet']}")
    return flags


def check_supported(config: ClusterConfig, ignored: Collection[str]) -> None:
    """Raises KindError if the config file has fields that the stand-in cannot honor, other than the `ignored` ones."""
    fields = [field for field in config.unsupported if field not in ignored]
    if fields:
        reasons = ", ".join(f"{field} ({UNSUPPORTED[field].reason})" for field in fields)
        options = " ".join(f"--ignore-field {field}" for field in fields)
        raise KindError(
            f"kvcluster's stand-in for kind does not support {reasons}. "
            f"If your tests can do without, set {OPTIONS_VARIABLE}='{options}'"
        )


def find_version(config: ClusterConfig) -> str | None:
    """Returns the Kubernetes version in the tags of the nodes' images, such as "1.34"; None if no node has an image.

    Raises:
        KindError: A tag has no version, the nodes have different ones, or the version is not served.
    """
    versions = set()
    for image in filter(None, (node.image for node in config.nodes)):
        tag = image.partition("@")[0].rpartition("/")[2].partition(":")[2]
        try:
            version = parse_pin(re.split("[-_]", tag)[0])  # a custom image may have a suffix, as in v1.35-cuda
        except ConfigError:
            hint = _suggest_override(DEFAULT_VERSION)
            raise KindError(f'the tag of the image "{image}" names no Kubernetes version; {hint}') from None
        if version not in RELEASES:
            served, hint = ", ".join(RELEASES), _suggest_override(find_nearest(version))
            raise KindError(f"kvcluster's stand-in for kind serves Kubernetes {served}, but not {version}; {hint}")
        versions.add(version)
    if len(versions) > 1:
        raise KindError(f"all nodes must have the same Kubernetes version, not {' and '.join(sorted(versions))}")
    return versions.pop() if versions else None


def _suggest_override(version: str) -> str:
    return f"{OPTIONS_VARIABLE}='--kubernetes-version {version}' overrides the image"
