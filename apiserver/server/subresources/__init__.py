"""Subresources and virtual resources that do more than read and write a stored object.

Each module has a table of handlers by name and verb. `build_handlers` returns them all. The server passes them to the HTTP
pipeline, which handles everything else itself.

Upstream: the subresource REST storages in pkg/registry.
"""

from apiserver.server.subresources.kubelets import Kubelets, kubelet_socket_path
