"""Maps the kubelet's standard directories, which drivers expect, to the directories of one node.

Drivers expect the kubelet's sockets under /var/lib/kubelet, and write CDI specs to /etc/cdi or /var/run/cdi. Several
nodes share one host here, so each has its own directories. In hostPath volumes and in the mounts that drivers request,
these paths map to those of the pod's node. The kubelet's pod data, such as Secrets, is not exposed there.
"""

from __future__ import annotations

import re
from pathlib import Path, PurePosixPath

KUBELET = PurePosixPath("/var/lib/kubelet")
CDI = "cdi"
DRIVERS = "drivers"
"""The directory for drivers, inside the kubelet's root directory."""
DIR_ANNOTATION = "nodes.kvcluster/kubelet-directory"
"""The Node annotation with the directory for drivers. It is meant for drivers that do not run in a pod."""
_CDI_DIRS = (PurePosixPath("/etc/cdi"), PurePosixPath("/var/run/cdi"), PurePosixPath("/run/cdi"))


def locate(root: Path, path: str) -> Path:
    """Returns the host path for a path that a driver uses. `root` is the node's directory for drivers."""
    given = PurePosixPath(re.sub("^/+", "/", path))  # pathlib keeps two leading slashes.
    for directory, own in ((KUBELET, root), *((directory, root / CDI) for directory in _CDI_DIRS)):
        if given.is_relative_to(directory) and ".." not in given.parts:
            return own / given.relative_to(directory)
    return Path(path)
