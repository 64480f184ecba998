"""The kubelet's directories as drivers know them.

Drivers expect the sockets of the kubelet below /var/lib/kubelet, and put their CDI files into /etc/cdi or /var/run/cdi. Here,
several nodes share a machine, so each has its own directories. In hostPath volumes, and in what drivers mount into containers, these
paths lead to those of the pod's node. What the kubelet has for pods, such as their Secrets, is not there.
"""

from __future__ import annotations

import re
from pathlib import Path, PurePosixPath

KUBELET = PurePosixPath("/var/lib/kubelet")
CDI = "cdi"
DRIVERS = "drivers"
"""The directory for drivers, in that of the kubelet."""
DIR_ANNOTATION = "nodes.kvcluster/kubelet-directory"
"""Annotation of a Node: its directory for drivers, for those that do not run in a pod."""
_CDI_DIRS = (PurePosixPath("/etc/cdi"), PurePosixPath("/var/run/cdi"), PurePosixPath("/run/cdi"))


def locate(root: Path, path: str) -> Path:
    """The path on this machine of a path that a driver uses. root: the node's directory for drivers."""
    given = PurePosixPath(re.sub("^/+", "/", path))  # pathlib keeps two slashes
    for directory, own in ((KUBELET, root), *((directory, root / CDI) for directory in _CDI_DIRS)):
        if given.is_relative_to(directory) and ".." not in given.parts:
            return own / given.relative_to(directory)
    return Path(path)
