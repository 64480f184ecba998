"""Chooses a pod and a container for `logs`, and reads the log. Upstream: kubectl/pkg/polymorphichelpers."""

from __future__ import annotations

from apiserver.client import Client, Object, is_deleting
from apiserver.objects.meta import label_selector_of

DEFAULT_CONTAINER = "kubectl.kubernetes.io/default-container"


async def find_newest_pod(client: Client, workload: Object) -> Object:
    """Returns the newest pod that a workload or a Service selects, preferably one that is not terminating.

    Raises ValueError if the object has no selector, and LookupError if it has no pods.
    """
    metadata, selector = workload["metadata"], (workload.get("spec") or {}).get("selector")
    reference = f"{workload['kind'].lower()}/{metadata['name']}"
    if not selector or not isinstance(selector, dict):
        raise ValueError(f"{reference} has no logs: it is not a pod, and selects no pods")
    if not selector.keys() & {"matchLabels", "matchExpressions"}:
        selector = {"matchLabels": selector}
    pods, _ = await client.list_all("pods", metadata.get("namespace"), label_selector=str(label_selector_of(selector)))
    if not pods:
        raise LookupError(f"{reference} has no pods")
    return max(pods, key=lambda pod: (not is_deleting(pod), pod["metadata"]["creationTimestamp"]))


async def read_log(client: Client, pod: Object, container: str, *, previous: bool) -> str:
    """Returns the log of a container; "" stands for the default container. Raises StatusError."""
    metadata = pod["metadata"]
    if not container:
        names = [spec["name"] for spec in pod["spec"]["containers"]]
        default = (metadata.get("annotations") or {}).get(DEFAULT_CONTAINER, "")
        container = default if default in names else names[0]
    lines = client.logs(metadata["name"], metadata["namespace"], container=container, previous=previous)
    return "".join([f"{line}\n" async for line in lines])
