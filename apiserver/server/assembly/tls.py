"""TLS and mTLS for the API server, with certificates from files or generated at startup.

    --tls-cert-file, --tls-private-key-file     the serving certificate; reloaded when the files change
    --client-ca-file                            verifies client certificates
    --requestheader-client-ca-file              verifies the certificates of front proxies
    --cert-dir                                  where certificates are found and kept (cert_dir.py); "" = in memory only

The server creates a CA (ca.crt, ca.key) and a serving certificate (apiserver.crt, apiserver.key) with its names inside
and outside the cluster. Another CA (front-proxy-ca) signs its client certificate for aggregated API servers.

Client certificates are optional: a token is enough. A certificate that the CA did not sign, or that has expired, fails the
handshake. Upstream responds with 401, but Python's ssl cannot accept a certificate and leave its verification for later.

Upstream: apiserver/pkg/server/dynamiccertificates and apiserver/pkg/server/options/serving.go.
"""

from __future__ import annotations

import os
import socket
import ssl
from collections.abc import Sequence
from pathlib import Path

from apiserver.config import AccessConfig
from apiserver.server.assembly.cert_dir import FRONT_PROXY_CA, CertDir, generate_ca
from apiserver.server.assembly.identity import PROXY_NAME, ServerIdentity
from kvcluster.support.files.user_files import read_file
from kvcluster.support.security.pki import KeyPair, issue_client, issue_serving
from kvcluster.support.security.tls import explain_rejections, use_groups_of_go
from kvcluster.support.security.trust import load_ca_bundle, load_certificate, split_certificates

SERVICE_NAMES = ("kubernetes.default", "kubernetes.default.svc", "kubernetes.default.svc.cluster.local")
"""The names of the API server in a pod of any namespace."""
CLUSTER_NAMES = ("kubernetes", *SERVICE_NAMES, "localhost", "127.0.0.1", "::1")


class ApiServerTls:
    """The certificates and TLS settings of a server. `context` is the SSLContext of the listening socket."""

    def __init__(
        self,
        config: AccessConfig,
        host: str,
        addresses: Sequence[str] = ("10.96.0.1",),
        authority: KeyPair | None = None,
    ) -> None:
        """Loads or generates the certificates. `addresses` are the cluster IP and the endpoint of kubernetes.default.

        `authority` is the CA to use if the configuration names no files.

        Raises OSError, PkiError or ssl.SSLError for files that cannot be used.
        """
        self._files: tuple[str | Path, str | Path] | None = None
        cert_dir = CertDir(Path(config.cert_dir)) if config.cert_dir else None
        serving = None
        if config.tls_cert_file:
            self._files = config.tls_cert_file, config.tls_private_key_file or config.tls_cert_file
            pem, _ = map(read_file, self._files)
            ca = _certificates_only(pem)
        elif cert_dir is None:
            authority = authority or generate_ca()
            ca, serving = authority.certificate, issue_serving(authority, _serving_names(host, addresses))
        else:
            authority = cert_dir.ensure_ca()
            self._files = cert_dir.supplied_serving_files(authority)
            if self._files is None:
                serving = cert_dir.ensure_serving(authority, _serving_names(host, addresses))
            ca = cert_dir.ca_bundle(authority)
        client_ca = authority.certificate if authority else b""
        if config.client_ca_file:
            client_ca = read_file(config.client_ca_file)
        served = read_file(self._files[0]) if self._files else serving.certificate if serving else b""
        self.identity = ServerIdentity(ca, _certificates_only(client_ca), *(authority or ()))
        self.identity = self.identity._replace(serving=_certificates_only(served))
        if not config.requestheader_client_ca_file:
            proxies = cert_dir.ensure_ca(FRONT_PROXY_CA) if cert_dir else generate_ca(FRONT_PROXY_CA)
            proxy = issue_client(proxies, PROXY_NAME)
            self.identity = self.identity._replace(proxy_ca=proxies.certificate, proxy=proxy.certificate + proxy.key)
        self.context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        # The clients of Kubernetes resume no TLS sessions, and OpenSSL parses the client's certificate again for each ticket.
        self.context.num_tickets = 0
        use_groups_of_go(self.context)
        self.context.minimum_version = (
            ssl.TLSVersion.TLSv1_3 if config.tls_min_version == "VersionTLS13" else ssl.TLSVersion.TLSv1_2
        )
        self.context.set_alpn_protocols(["http/1.1"] if config.disable_http2_serving else ["h2", "http/1.1"])
        if serving is not None:
            # Without the CA's certificate here, OpenSSL would build and verify the chain in each handshake.
            assert authority is not None
            chain = _certificates_only(serving.certificate + authority.certificate)
            load_certificate(self.context, chain + serving.key)
        elif self._files is not None:
            self.context.load_cert_chain(*self._files)
        explain_rejections(self.context)
        proxy_ca = b""
        if config.requestheader_client_ca_file:
            proxy_ca = read_file(config.requestheader_client_ca_file)
        for file, trusted in ((config.client_ca_file, client_ca), (config.requestheader_client_ca_file, proxy_ca)):
            if trusted:
                self.context.verify_mode = ssl.CERT_OPTIONAL
                try:
                    load_ca_bundle(self.context, trusted)
                except ValueError as error:
                    raise OSError(f"{file}: invalid PEM certificates: {error}") from error
        self._mtimes = self._read_mtimes()

    def _read_mtimes(self) -> tuple[int, ...]:
        return tuple(os.stat(file).st_mtime_ns for file in self._files or ())

    def reload_if_changed(self) -> str:
        """Reloads the certificate if its files have changed. On failure, keeps the old certificate and returns the
        error.
        """
        try:
            mtimes = self._read_mtimes()
            if mtimes == self._mtimes or self._files is None:
                return ""
            self._mtimes = mtimes
            scratch = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
            scratch.load_cert_chain(*self._files)  # raises if certificate and key do not match
            self.context.load_cert_chain(*self._files)
        except OSError as error:  # includes ssl.SSLError
            return f"{self._files[0] if self._files else ''}: {error.strerror or error}"
        return ""


def _certificates_only(pem: bytes) -> bytes:
    """Returns the certificates of a file, which may also contain a private key, or lack its final newline."""
    return b"".join(split_certificates(pem))


def _serving_names(host: str, addresses: Sequence[str]) -> list[str]:
    listening = _own_addresses() if host in ("0.0.0.0", "::", "") else [host]
    return list(dict.fromkeys([*CLUSTER_NAMES, *addresses, socket.gethostname(), *listening]))


def _own_addresses() -> list[str]:
    """Returns the addresses that the hostname resolves to."""
    try:
        entries = socket.getaddrinfo(socket.gethostname(), None, type=socket.SOCK_STREAM)
    except OSError:
        return []
    return list(dict.fromkeys(str(address[0]).partition("%")[0] for *_, address in entries))
