"""Pulls a container's image according to its pull policy, and records the same events as the kubelet.

Upstream: pkg/kubelet/images.
"""

from __future__ import annotations

import json
from base64 import b64decode
from collections.abc import Callable, Sequence

from apiserver.client import Object
from apiserver.nodes.pods import Find, reject_image
from apiserver.nodes.runtimes import PullSecret, Runtime, RuntimeFailure
from kvcluster.timing.clock import Clock

Tell = Callable[[str, str, str], object]
"""(type, reason, message) of an event about the container."""


def pull_policy(container: Object) -> str:
    """The default is Always for the tag "latest" and IfNotPresent for others."""
    image, given = container.get("image", ""), container.get("imagePullPolicy")
    if given:
        return str(given)
    tag = image.rpartition("/")[2].partition(":")[2]
    return "Always" if tag in ("", "latest") and "@" not in image else "IfNotPresent"


async def get_image(runtime: Runtime, pod: Object, container: Object, find: Find, clock: Clock, tell: Tell) -> str:
    """Returns the image's id. Raises RuntimeFailure with the reason for the container's status."""
    name, policy = container.get("image", ""), pull_policy(container)
    rejection = reject_image(name)
    if rejection is not None:
        tell("Warning", "InspectFailed", rejection.message)
        raise RuntimeFailure(*rejection)
    if policy != "Always":
        present = await runtime.find_image(name)
        if present is not None:
            text = f'Container image "{name}" already present on machine and can be accessed by the pod'
            tell("Normal", "Pulled", text)
            return present.id
    if policy == "Never":
        text = f'Container image "{name}" is not present with pull policy of Never'
        tell("Warning", "ErrImageNeverPull", text)
        raise RuntimeFailure("ErrImageNeverPull", text)
    tell("Normal", "Pulling", f'Pulling image "{name}"')
    began_s = clock.monotonic_s()
    try:
        id = await runtime.pull_image(name, await pull_secrets(pod, name, find))
    except RuntimeFailure as error:
        tell("Warning", "Failed", f'Failed to pull image "{name}": {error.message}')
        raise RuntimeFailure(error.reason or "ErrImagePull", error.message) from error
    took, image = f"{round((clock.monotonic_s() - began_s) * 1000)}ms", await runtime.find_image(name)
    size = image.size_bytes if image is not None else 0
    text = f'Successfully pulled image "{name}" in {took} ({took} including waiting). Image size: {size} bytes.'
    tell("Normal", "Pulled", text)
    return id


async def pull_secrets(pod: Object, image: str, find: Find) -> Sequence[PullSecret]:
    """The credentials for the image's registry in the pod's imagePullSecrets. Missing and invalid Secrets are skipped."""
    found = []
    for reference in pod["spec"].get("imagePullSecrets") or ():
        secret = await find("secrets", pod["metadata"]["namespace"], reference["name"])
        found += [
            login
            for registry, login in _logins(secret or {}).items()
            if (registry.partition("://")[2] or registry).partition("/")[0] == registry_of(image)
        ]
    return found


def registry_of(image: str) -> str:
    """The registry's host in the name of an image; by default Docker Hub's."""
    first, _, rest = image.partition("/")
    return first if rest and (first == "localhost" or "." in first or ":" in first) else "index.docker.io"


def _logins(secret: Object) -> dict[str, PullSecret]:
    """The credentials by registry in a Secret of type kubernetes.io/dockerconfigjson or dockercfg; {} if it is not valid."""
    held = secret.get("data") or {}
    try:
        if ".dockerconfigjson" in held:
            found = json.loads(b64decode(held[".dockerconfigjson"]))["auths"]
        else:
            found = json.loads(b64decode(held[".dockercfg"]))
        return {registry: _read_login(login) for registry, login in found.items()}
    except (AttributeError, KeyError, TypeError, ValueError):
        return {}


def _read_login(login: Object) -> PullSecret:
    user, _, password = b64decode(login.get("auth") or "").decode().partition(":")
    return PullSecret(login.get("username") or user, login.get("password") or password)
