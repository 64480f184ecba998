"""Subresources and virtual resources that do more than read and write a stored object.

Each module has a table of handlers by name and verb. `build_handlers` returns them all. The server passes them to the HTTP
pipeline, which handles everything else itself.

Upstream: the subresource REST storages in pkg/registry.
"""

from typing import TYPE_CHECKING

from apiserver.server.subresources.kubelets import Kubelets, kubelet_socket_path
from kvcluster.support.lazy import lazy_getattr

if TYPE_CHECKING:
    from apiserver.server.subresources.handlers import build_handlers
else:  # many tests use no subresource
    __getattr__ = lazy_getattr(__name__, {"apiserver.server.subresources.handlers": ["build_handlers"]})
