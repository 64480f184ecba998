"""The runtime `cri`: real images and containers.

runtime     the client of any runtime that speaks CRI on a unix socket, such as containerd and CRI-O
messages    converts the records of `apiserver.nodes.runtimes` to CRI's messages, and back
streams     commands, attached containers and forwarded ports
containerd  runs a containerd in a node's namespaces, also without root
archives    builds images from Dockerfiles, and stores them and loaded ones for all nodes of this machine
"""

from apiserver.nodes.runtimes.cri.archives import (
    ArchiveError,
    BuildError,
    ImageArchives,
    build_image,
    find_engine,
    write_bare_image,
)
from apiserver.nodes.runtimes.cri.containerd import Containerd, lock_dir
from apiserver.nodes.runtimes.cri.runtime import CriRuntime
