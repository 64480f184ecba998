"""Pulls a container's image according to its pull policy, and records the same events as the kubelet.

Upstream: pkg/kubelet/images.
"""

from __future__ import annotations

import json
from base64 import b64decode
from collections.abc import Callable, Sequence
from fnmatch import fnmatchcase

from apiserver.client import Object
from apiserver.nodes.pods import Find, validate_image_name
from apiserver.nodes.reports.container_events import describe_present_image
from apiserver.nodes.runtime import PullSecret, Runtime, RuntimeFailure, full_name
from apiserver.objects import api
from kvcluster.support.timing.clock import Clock

RecordEvent = Callable[[str, str, str], object]
"""A callback that records an event about the container, given its type, reason and message."""


def pull_policy(container: api.Container) -> str:
    """Returns the container's imagePullPolicy. The default is Always for the tag "latest", and IfNotPresent otherwise."""
    image, given = container.get("image", ""), container.get("imagePullPolicy")
    if given:
        return str(given)
    tag = image.rpartition("/")[2].partition(":")[2]
    return "Always" if tag in ("", "latest") and "@" not in image else "IfNotPresent"


async def get_image(
    runtime: Runtime, pod: api.Pod, container: api.Container, find: Find, clock: Clock, record: RecordEvent
) -> str:
    """Pulls the image if necessary, and returns its ID. Raises RuntimeFailure with the reason for the status."""
    name, policy = container.get("image", ""), pull_policy(container)
    rejection = validate_image_name(name)
    if rejection is not None:
        record("Warning", "InspectFailed", rejection.message)
        raise RuntimeFailure(*rejection)
    if policy != "Always":
        present = await runtime.find_image(name)
        if present is not None:
            record("Normal", "Pulled", describe_present_image(name))
            return present.id
    if policy == "Never":
        message = f'Container image "{name}" is not present with pull policy of Never'
        record("Warning", "ErrImageNeverPull", message)
        raise RuntimeFailure("ErrImageNeverPull", message)
    record("Normal", "Pulling", f'Pulling image "{name}"')
    began_s = clock.monotonic_s()
    try:
        id = await runtime.pull_image(name, await pull_secrets(pod, name, find))
    except RuntimeFailure as error:
        record("Warning", "Failed", f'Failed to pull image "{name}": {error.message}')
        raise RuntimeFailure(error.reason or "ErrImagePull", error.message) from error
    took, image = f"{round((clock.monotonic_s() - began_s) * 1000)}ms", await runtime.find_image(name)
    size = image.size_bytes if image is not None else 0
    message = f'Successfully pulled image "{name}" in {took} ({took} including waiting). Image size: {size} bytes.'
    record("Normal", "Pulled", message)
    return id


async def pull_secrets(pod: api.Pod, image: str, find: Find) -> Sequence[PullSecret]:
    """Returns the pod's imagePullSecrets credentials for the image's registry. Skips missing and invalid Secrets."""
    secrets = []
    for reference in pod["spec"].get("imagePullSecrets") or ():
        secret = await find(api.SECRETS, pod["metadata"]["namespace"], reference["name"])
        secrets += [
            credential for registry, credential in _credentials(secret or {}).items() if _applies_to(registry, image)
        ]
    return secrets


def _applies_to(registry: str, image: str) -> bool:
    """Returns whether a key of a pull secret, such as "*.example.com/team", covers an image.

    Upstream: pkg/credentialprovider.
    """
    host, _, path = registry.removeprefix("https://").removeprefix("http://").partition("/")
    if path.startswith(("v1/", "v2/")):  # the version of the API, as in "https://index.docker.io/v1/"
        path = path.partition("/")[2]
    if host == "index.docker.io":
        host = "docker.io"
    image_host, _, image_path = full_name(image).partition("/")

    # A wildcard stands for one label of the host name, and never for the port.
    pattern, _, port = host.partition(":")
    name, _, image_port = image_host.partition(":")
    is_same_host = pattern.count(".") == name.count(".") and fnmatchcase(name, pattern)
    return (host == image_host or (is_same_host and port == image_port)) and image_path.startswith(path)


def _credentials(secret: api.Secret) -> dict[str, PullSecret]:
    """Returns the credentials by registry from a dockerconfigjson or dockercfg Secret, or {} if it is invalid."""
    data = secret.get("data") or {}
    try:
        if ".dockerconfigjson" in data:
            by_registry = json.loads(b64decode(data[".dockerconfigjson"]))["auths"]
        else:
            by_registry = json.loads(b64decode(data[".dockercfg"]))
        return {registry: _parse_credential(credential) for registry, credential in by_registry.items()}
    except AttributeError, KeyError, TypeError, ValueError:
        return {}


def _parse_credential(credential: Object) -> PullSecret:
    user, _, password = b64decode(credential.get("auth") or "").decode().partition(":")
    return PullSecret(credential.get("username") or user, credential.get("password") or password)
