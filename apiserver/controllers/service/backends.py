"""Finds the backend pods of a Service and their ports, for the EndpointSlice and Endpoints controllers.

Upstream: endpointslice/utils.go (podToEndpoint, getEndpointPorts) and pkg/controller/endpoint.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple, TypedDict

from apiserver.client import Informer, find_condition, is_deleting, is_finished, is_ready, key_of
from apiserver.client.selection import find_selected
from apiserver.controllers.workload.pods import long_running_containers
from apiserver.objects import api
from apiserver.objects.meta import NOTHING, LabelSelector, label_selector_of

TRIGGER_TIME = "endpoints.kubernetes.io/last-change-trigger-time"

BackendPort = tuple[str, int, str, str | None]
"""A backend's port: (name, port, protocol, appProtocol)."""


class EndpointFields(TypedDict, total=False):
    """The fields that `api.Endpoint` and `api.EndpointAddress` share."""

    targetRef: api.ObjectReference
    nodeName: str
    hostname: str


class Backend(NamedTuple):
    """A pod with an IP address. It is `ready` if it is serving and not terminating."""

    pod: api.Pod
    address: str
    ready: bool
    serving: bool
    terminating: bool
    ports: tuple[BackendPort, ...]

    def endpoint_fields(self, service: api.Service) -> EndpointFields:
        """Returns the fields that EndpointSlices and Endpoints share: targetRef, nodeName and hostname.

        The hostname is set only if the pod's subdomain is the Service's name.
        """
        spec, metadata = self.pod["spec"], self.pod["metadata"]
        fields: EndpointFields = {
            "targetRef": {
                "kind": "Pod",
                "namespace": metadata["namespace"],
                "name": metadata["name"],
                "uid": metadata["uid"],
            }
        }
        if spec.get("nodeName"):
            fields["nodeName"] = spec["nodeName"]
        if spec.get("hostname") and spec.get("subdomain") == service["metadata"]["name"]:
            fields["hostname"] = spec["hostname"]
        return fields


def has_selector(service: api.Service) -> bool:
    """Returns whether endpoints are computed for the Service: it has a selector and is not an ExternalName."""
    spec = service.get("spec") or {}
    return bool(spec.get("selector")) and spec.get("type") != "ExternalName"


def backend_selector(service: api.Service) -> LabelSelector:
    """Returns the selector of the Service's backends. It matches nothing if no endpoints are computed for the Service."""
    if not has_selector(service):
        return NOTHING
    return label_selector_of({"matchLabels": service["spec"]["selector"]})


def address_families(service: api.Service) -> Sequence[str]:
    """Returns the Service's IP families, "IPv4" or "IPv6" or both. The primary family is first."""
    return service["spec"].get("ipFamilies") or ["IPv4"]


def find_backends(service: api.Service, pods: Informer[api.Pod], family: str) -> list[Backend]:
    """Returns the Service's unfinished pods that have an address of this IP family, sorted by name."""
    spec = service["spec"]
    publish_all = bool(spec.get("publishNotReadyAddresses"))
    is_v6 = family == "IPv6"
    backends = []
    for pod in find_selected(pods, service["metadata"]["namespace"], backend_selector(service)):
        status = pod.get("status") or {}
        addresses = [status.get("podIP"), *(pod_ip.get("ip") for pod_ip in status.get("podIPs") or ())]
        address = next((ip for ip in addresses if ip and (":" in ip) == is_v6), None)
        if address is None or is_finished(pod):
            continue
        serving = is_ready(pod)
        terminating = is_deleting(pod)
        ready = publish_all or (serving and not terminating)
        backends.append(Backend(pod, address, ready, serving, terminating, _ports(service, pod)))
    return sorted(backends, key=lambda backend: backend.pod["metadata"]["name"])


def _ports(service: api.Service, pod: api.Pod) -> tuple[BackendPort, ...]:
    """Returns the Service's ports on this pod, without named target ports that the pod does not have."""
    ports: list[BackendPort] = []
    for port in service["spec"].get("ports") or ():
        protocol = port.get("protocol") or "TCP"
        number = _target_port(port, protocol, pod)
        if number is not None:
            ports.append((port.get("name") or "", number, protocol, port.get("appProtocol")))
    return tuple(ports)


def _target_port(port: api.ServicePort, protocol: str, pod: api.Pod) -> int | None:
    target = port.get("targetPort")
    if not target:
        return int(port["port"])
    if isinstance(target, int):
        return target
    for container in long_running_containers(pod):
        for declared in container.get("ports") or ():
            if declared.get("name") == target and (declared.get("protocol") or "TCP") == protocol:
                return int(declared["containerPort"])
    return None


class TriggerTimes:
    """Computes the last-change-trigger-time annotation, with which proxies measure their latency.

    Its value is the time of the earliest change to a Service or its pods since the last write. Upstream: TriggerTimeTracker in
    endpointslice/util.
    """

    def __init__(self, services: Informer[api.Service]) -> None:
        # The last change times by Service key, then by pod name. The name "" stands for the Service.
        self._known: dict[str, dict[str, str]] = {}
        services.add_handler(on_delete=lambda service: self._known.pop(key_of(service), None))

    def take(self, service: api.Service, backends: list[Backend]) -> dict[str, str]:
        """Returns the annotation for the changes since the last call, or {} if there are none."""
        times = {"": service["metadata"].get("creationTimestamp") or ""}
        for backend in backends:
            since = (find_condition(backend.pod, "Ready") or {}).get("lastTransitionTime")
            times[backend.pod["metadata"]["name"]] = since or ""
        before = self._known.get(key_of(service), {})
        self._known[key_of(service)] = times
        changed = [time for name, time in times.items() if time > before.get(name, "")]
        return {TRIGGER_TIME: min(changed)} if changed else {}


def annotate(outgoing: api.Endpoints | api.EndpointSlice, trigger_time: dict[str, str]) -> None:
    """Replaces the trigger time annotation in place, on a copy that is about to be written."""
    annotations = outgoing["metadata"].pop("annotations", None) or {}
    annotations = {name: value for name, value in annotations.items() if name != TRIGGER_TIME} | trigger_time
    if annotations:
        outgoing["metadata"]["annotations"] = annotations
