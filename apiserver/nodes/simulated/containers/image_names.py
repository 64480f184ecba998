"""Decides from an image's name whether a simulated pull succeeds, and whether the image runs as root. Pure functions.

No registry is contacted: an image exists unless its name marks it as missing.
"""

from __future__ import annotations

import re

from apiserver.nodes.runtime import full_name, short_name

_MISSING = re.compile(
    r"(?<![a-z0-9])(?:no-?such|non-?exist|not-?exist|does-?nt-?exist|does-?not-?exist)"
    r"|(?:^|/)(?:invalid|not-?found)(?:[/:@]|$)"  # a segment of the path
    r"|^(?:[^/]*\.)?(?:invalid|not-?found)(?:[.:][^/]*)?/"  # a label of the host
    r"|:(?:invalid|not-?found)(?:@|$)"  # the tag
    r"|:404$|(?:^|/)nginx:1\.161$"
)
"""Matches the names of missing images. nginx:1.161 is the typo in the Kubernetes documentation of Deployments."""
_ROOT_IMAGES = frozenset(
    (
        *("alpine", "bash", "busybox", "centos", "debian", "fedora", "ubuntu"),
        *("golang", "node", "perl", "python", "ruby"),
        *("httpd", "mariadb", "mongo", "mysql", "nginx", "postgres", "redis"),
    )
)
"""Official images of Docker Hub whose Dockerfiles set no user."""


def is_root_image(image: str) -> bool:
    """Returns whether an image is known to run as root, such as `busybox:1`. That is not known of `bitnami/nginx`."""
    return short_name(image) in _ROOT_IMAGES and full_name(image).startswith("docker.io/library/")


def is_missing(image: str) -> bool:
    """Returns True for names such as `nginx:does-not-exist`, `registry.invalid/app` and `web:404`."""
    return _MISSING.search(image) is not None


def not_found(image: str) -> str:
    """Returns containerd's error message for an image that does not exist."""
    name = full_name(image)
    failed = f'failed to pull and unpack image "{name}": failed to resolve reference "{name}": {name}: not found'
    return f"rpc error: code = NotFound desc = {failed}"
