"""The runtime `process`: pods as host processes, without images, root or a daemon.

runtime         implements `Runtime`
entrypoints     builds a container's process from its command or a well-known image
container_log   log files in CRI's format

Each container has its own process tree and writable layer. Each pod has its own address, hostname and ports. Containers
have neither the files of an image nor CPU limits.
"""

from apiserver.real_nodes.runtimes.process.runtime import ProcessRuntime
