"""Wires the components of the API server together, and syncs them with stored roles, webhooks and policies.

Modules are imported on first use.

Upstream: cmd/kube-apiserver/app and pkg/controlplane.
"""

from typing import TYPE_CHECKING

from kvcluster.support.lazy import lazy_getattr

if TYPE_CHECKING:
    from apiserver.server.assembly.cert_dir import CertDir
    from apiserver.server.assembly.identity import Credentials
    from apiserver.server.assembly.in_process import InProcessTransport
    from apiserver.server.assembly.listener import Listener
    from apiserver.server.assembly.server import ApiServer, SavedServer, build_catalog
else:
    __getattr__ = lazy_getattr(
        __name__,
        {
            "apiserver.server.assembly.cert_dir": ["CertDir"],
            "apiserver.server.assembly.identity": ["Credentials"],
            "apiserver.server.assembly.in_process": ["InProcessTransport"],
            "apiserver.server.assembly.listener": ["Listener"],
            "apiserver.server.assembly.server": ["ApiServer", "SavedServer", "build_catalog"],
        },
    )
