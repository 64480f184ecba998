"""Certificates and keys of the API server and its administrator.

They are plain bytes, so that a server without TLS does not need to import `cryptography`.
"""

from __future__ import annotations

from typing import NamedTuple

ADMIN_NAME, ADMIN_GROUPS = "kubernetes-admin", ("system:masters",)
PROXY_NAME = "front-proxy-client"
KUBELET_CLIENT_NAME = "kube-apiserver-kubelet-client"


class Credentials(NamedTuple):
    """The credentials in an administrator's kubeconfig, with certificates and keys in PEM.

    Fields may be empty. `repr` redacts them all.
    """

    ca: bytes = b""
    token: str = ""
    certificate: bytes = b""
    key: bytes = b""
    # The kubeconfig's tls-server-name; empty if the serving certificate names the host of the URL.
    server_name: str = ""

    def __repr__(self) -> str:
        return "Credentials(…)"


class ServerIdentity(NamedTuple):
    """The certificates and keys of a server, in PEM. All fields are empty without TLS."""

    # The CA that signed the server's certificate.
    ca: bytes = b""
    # The CA that signs client certificates.
    client_ca: bytes = b""
    # The CA that the server has created, with its key; empty if the server's certificate is in a file.
    authority: bytes = b""
    authority_key: bytes = b""
    # The front-proxy client certificate and key, for aggregated API servers, and its CA.
    proxy_ca: bytes = b""
    proxy: bytes = b""
    # The serving certificate at startup, without its key.
    serving: bytes = b""

    def __repr__(self) -> str:
        return "ServerIdentity(…)"
