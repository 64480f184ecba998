"""The runtime `cri`: real images and containers, through the Container Runtime Interface.

runtime     a client of any CRI runtime on a unix socket, such as containerd or CRI-O
messages    converts between the types of `apiserver.real_nodes.runtimes` and CRI messages
streams     exec, attach and port-forward
sub_paths   race-free subPath mounts
containerd  runs containerd in a node's namespaces, also rootless
archives    stores image archives for all nodes on the host
builds      builds images with docker, buildah or podman
dockerfiles finds the images that a Dockerfile names

Upstream: k8s.io/cri-client.
"""

from apiserver.real_nodes.runtimes.cri.archives import (
    ArchiveError,
    ImageArchives,
    add_bare_image,
    save_image,
)
from apiserver.real_nodes.runtimes.cri.builds import BuildError, build_image, find_engine
from apiserver.real_nodes.runtimes.cri.containerd import Containerd, import_archive, lock_dir, own_cgroup
from apiserver.real_nodes.runtimes.cri.runtime import CriRuntime
