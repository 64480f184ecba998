"""The images that simulated nodes have, which decides whether a container with `imagePullPolicy: Never` starts.

By default a node has every image. A Node with the annotation LOADED_IMAGES has only the images that the annotation
names. The stand-in for kind sets the annotation, and `kind load` extends it. The pull of another pod does not count,
because its success is only assumed.

Upstream: pkg/kubelet/images.
"""

from __future__ import annotations

from collections.abc import Iterable

from apiserver.client import Client
from apiserver.errors import ignoring
from apiserver.nodes.pods import ActionFailure
from apiserver.nodes.runtime import full_name
from apiserver.nodes.simulated.containers.image_names import is_missing, not_found
from apiserver.objects import api

LOADED_IMAGES = "nodes.kvcluster/loaded-images"
"""The annotation of a Node that lists the names of its images, separated by white space."""
NEVER_PULL = "ErrImageNeverPull"


def find_image_failure(
    node: api.Node, container: api.Container, pull_failure: ActionFailure | None
) -> ActionFailure | None:
    """Returns why a Node cannot get a container's image, or None. `pull_failure` is that of the container's Behavior."""
    image, policy = container.get("image", ""), container.get("imagePullPolicy")
    needs_lookup = policy == "Never" or (policy == "IfNotPresent" and pull_failure is not None)
    loaded = read_loaded_images(node) if needs_lookup else None
    if loaded is None:
        return pull_failure
    is_failing_by_name = is_missing(image) and pull_failure == ActionFailure("", not_found(image))
    if pull_failure is not None and not is_failing_by_name:  # The name is invalid, or a pod rule applies.
        return pull_failure
    if full_name(image) in loaded:
        return None
    if policy == "Never":
        return ActionFailure(NEVER_PULL, f'Container image "{image}" is not present with pull policy of Never')
    return pull_failure


def read_loaded_images(node: api.Node) -> set[str] | None:
    """Returns the full names in a Node's annotation LOADED_IMAGES, or None if the node has every image."""
    names = ((node.get("metadata") or {}).get("annotations") or {}).get(LOADED_IMAGES)
    return None if names is None else set(map(full_name, names.split()))


async def add_loaded_images(client: Client, node_name: str, images: Iterable[str]) -> None:
    """Adds image names to a Node's annotation LOADED_IMAGES. Raises StatusError and ServerUnreachableError."""
    added = set(map(full_name, images))
    while True:
        node = await client.get(api.NODES, node_name)
        names = "\n".join(sorted((read_loaded_images(node) or set()) | added))
        # With the resourceVersion, two commands that run at the same time do not overwrite each other's images.
        metadata = {"resourceVersion": node["metadata"]["resourceVersion"], "annotations": {LOADED_IMAGES: names}}
        with ignoring("Conflict"):
            await client.patch(api.NODES, node_name, {"metadata": metadata}, patch_type="merge")
            return
