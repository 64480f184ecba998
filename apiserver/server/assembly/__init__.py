"""Puts the parts of the API server together, and keeps them in step with stored objects: roles, webhooks, policies.

Modules are loaded on first use.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from kvcluster.lazy import lazy_getattr

if TYPE_CHECKING:
    from apiserver.server.assembly.access_control import is_loopback
    from apiserver.server.assembly.cert_dir import CertDir
    from apiserver.server.assembly.identity import Credentials
    from apiserver.server.assembly.in_process import InProcessTransport
    from apiserver.server.assembly.server import ApiServer
else:
    __getattr__ = lazy_getattr(
        __name__,
        access_control=["is_loopback"],
        cert_dir=["CertDir"],
        identity=["Credentials"],
        in_process=["InProcessTransport"],
        server=["ApiServer"],
    )
