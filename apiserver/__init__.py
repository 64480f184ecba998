"""A Kubernetes-style control plane in pure Python, on a store that speaks etcd.

    from apiserver import LocalCluster

    async with LocalCluster(nodes=3) as cluster:
        ...                                      # cluster.url for any client, cluster.client() without sockets

Modules are loaded on first use, so importing the package is cheap.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from kvcluster import __version__ as __version__
from kvcluster.lazy import lazy_getattr

if TYPE_CHECKING:  # tells type checkers and editors what `__getattr__` returns
    from apiserver.client import Client
    from apiserver.cluster import AsyncLocalCluster, LocalCluster
    from apiserver.config import AccessConfig
    from apiserver.errors import StatusError
    from apiserver.server import User
else:
    __getattr__ = lazy_getattr(
        __name__,
        client=["Client"],
        cluster=["AsyncLocalCluster", "LocalCluster"],
        config=["AccessConfig"],
        errors=["StatusError"],
        server=["User"],
    )

__all__ = ["AccessConfig", "AsyncLocalCluster", "Client", "LocalCluster", "StatusError", "User"]
