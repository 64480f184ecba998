"""Checks of a container's image name, pull secrets and runAsNonRoot before it starts.

Upstream: pkg/kubelet/kuberuntime/security_context.go and pkg/kubelet/images.
"""

from __future__ import annotations

import re
from contextlib import suppress

from apiserver.errors import ServerUnreachableError, StatusError
from apiserver.nodes.pods.actions import ActionFailure, PodEvent
from apiserver.nodes.pods.environment import Find
from apiserver.nodes.pods.variable_references import CONFIG_ERROR
from apiserver.nodes.reports.pod_conditions import format_pod
from apiserver.nodes.runtime import RuntimeFailure
from apiserver.objects import api

_COMPONENT = r"[a-z0-9]+(?:(?:\.|_{1,2}|-+)[a-z0-9]+)*"
_HOST = r"(?:[A-Za-z0-9](?:[A-Za-z0-9.-]*[A-Za-z0-9])?|\[[0-9a-fA-F:]+\])(?::\d+)?"
_REFERENCE = re.compile(
    rf"(?:{_HOST}/)?{_COMPONENT}(?:/{_COMPONENT})*(?::\w[\w.-]{{0,127}})?(?:@[a-z0-9+._-]+:[0-9a-fA-F]{{32,}})?", re.A
)


def validate_image_name(image: str) -> ActionFailure | None:
    """Returns the pull failure for an invalid image reference, or None.

    A valid reference is lower-case and has at most one tag.
    """
    if _REFERENCE.fullmatch(image):
        return None
    reason = f'couldn\'t parse image name "{image}": invalid reference format'
    repository = _repository_of(image)
    if repository != repository.lower():
        reason += f": repository name ({repository}) must be lowercase"
    return ActionFailure("InvalidImageName", f'Failed to apply default image tag "{image}": {reason}')


def _repository_of(image: str) -> str:
    """Returns an image's name without its registry and its tag, even if that name is invalid."""
    host, slash, path = image.partition("/")
    if not slash or not ("." in host or ":" in host or host == "localhost" or host != host.lower()):
        host, path = "docker.io", image
    if host in ("docker.io", "index.docker.io") and "/" not in path:
        path = f"library/{path}"
    return path.partition(":")[0]


async def check_pull_secrets(pod: api.Pod, find: Find) -> PodEvent | None:
    """Returns the warning about the pod's imagePullSecrets that cannot be read, or None. The pod starts anyway."""
    missing = []
    for reference in pod["spec"].get("imagePullSecrets") or ():
        name, secret = reference.get("name"), None
        if not name:
            continue
        with suppress(StatusError, ServerUnreachableError):
            secret = await find(api.SECRETS, pod["metadata"]["namespace"], name)
        if secret is None:
            missing.append(name)
    if not missing:
        return None
    problem = f"Unable to retrieve some image pull secrets ({', '.join(missing)})"
    return PodEvent(
        "Warning", "FailedToRetrieveImagePullSecret", f"{problem}; attempting to pull the image may not succeed."
    )


def check_user(pod: api.Pod, container: api.Container, image_user: str) -> None:
    """Raises RuntimeFailure if the container violates runAsNonRoot. `image_user` is a number, a name, or "" for root."""
    own, shared = container.get("securityContext") or {}, pod["spec"].get("securityContext") or {}
    if not own.get("runAsNonRoot", shared.get("runAsNonRoot")):
        return
    user, problem = own.get("runAsUser", shared.get("runAsUser")), ""
    if user == 0:
        problem = "container's runAsUser breaks non-root policy"
    elif user is None and image_user in ("", "0"):
        problem = "container has runAsNonRoot and image will run as root"
    elif user is None and not image_user.isdigit():
        problem = (
            f"container has runAsNonRoot and image has non-numeric user ({image_user}), cannot verify user is non-root"
        )
    if problem:
        raise RuntimeFailure(CONFIG_ERROR, f'{problem} (pod: "{format_pod(pod)}", container: {container["name"]})')
