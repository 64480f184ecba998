"""Front proxy (request header) authentication, by the headers X-Remote-User, -Group, -Extra-* and -Uid.

The proxy needs a certificate with an allowed name, issued directly by the proxies' CA. TLS accepts certificates of the proxies'
CA and of the clients' CA, so this module has to distinguish them: a client certificate is accepted only if the clients' CA has
issued it directly. Other certificates, including those of intermediate CAs, are ignored. Repeated headers arrive as one value
with newlines. Source: Kubernetes' documentation of the authenticating proxy.

Upstream: apiserver/pkg/authentication/request/headerrequest.
"""

# ruff: noqa: PLC0415 - cryptography is slow to load

from __future__ import annotations

from collections.abc import Mapping, Sequence
from functools import lru_cache, partial
from typing import Any, NamedTuple
from urllib.parse import unquote

from apiserver.server.auth.user import User

MAX_CERTIFICATES = 1024
"""Maximum number of certificates whose issuers are cached.

It equals the cache size of authentication.py, which sees the same certificates. An evicted one is verified again.
"""


class ProxyHeaders(NamedTuple):
    """The header names in lower case, in order of preference. `extra` has prefixes of names."""

    user: tuple[str, ...] = ("x-remote-user",)
    group: tuple[str, ...] = ("x-remote-group",)
    extra: tuple[str, ...] = ("x-remote-extra-",)
    uid: tuple[str, ...] = ("x-remote-uid",)


class _Issuers(NamedTuple):
    """Whether the proxies' CA or the clients' CA has issued a certificate, and the certificate's Common Name."""

    is_from_proxy_ca: bool
    is_from_client_ca: bool
    common_name: str


class FrontProxies:
    """Authenticates the users that front proxies pass in headers.

    Args:
        authority: The proxies' CA certificates, in PEM.
        allowed_names: The Common Names of accepted proxies. Empty means any.
        headers: The headers that identify the user.
    """

    def __init__(
        self, authority: bytes, allowed_names: Sequence[str] = (), headers: ProxyHeaders = ProxyHeaders()
    ) -> None:
        """Raises ValueError if `authority` is not a certificate."""
        from cryptography import x509

        self._authorities = x509.load_pem_x509_certificates(authority)
        self._allowed = frozenset(allowed_names)
        self._headers = headers
        self._set_client_authorities(())

    def trust_clients(self, authority: bytes) -> None:
        """Sets the CA certificates (PEM) of clients. Before that, no client certificate is accepted. Raises ValueError."""
        from cryptography import x509

        self._set_client_authorities(x509.load_pem_x509_certificates(authority))

    def shares_ca(self, authority: bytes) -> bool:
        """Returns whether one of these CA certificates (PEM) is also one of the proxies. Raises ValueError."""
        from cryptography import x509

        return any(certificate in self._authorities for certificate in x509.load_pem_x509_certificates(authority))

    def _set_client_authorities(self, authorities: Sequence[Any]) -> None:
        self._find_issuers = lru_cache(MAX_CERTIFICATES)(
            partial(_find_issuers, proxies=self._authorities, clients=authorities)
        )

    def is_client_certificate(self, der: bytes) -> bool:
        """Returns whether the certificate was issued by the clients' CA."""
        return self._find_issuers(der).is_from_client_ca

    def find_user(self, headers: Mapping[str, str], der: bytes) -> User | None:
        """Returns the user that the proxy names; None if there is no name, or the certificate is not an accepted proxy's."""
        name = _read_single_value(headers, self._headers.user)
        if not name:
            return None
        issuers = self._find_issuers(der)
        if not issuers.is_from_proxy_ca or (self._allowed and issuers.common_name not in self._allowed):
            return None
        groups = [group for header in self._headers.group for group in headers.get(header, "").split("\n") if group]
        uid = _read_single_value(headers, self._headers.uid)
        extra: dict[str, tuple[str, ...]] = {}
        for prefix in self._headers.extra:
            for header, value in headers.items():
                if header.startswith(prefix) and len(header) > len(prefix):
                    key = unquote(header[len(prefix) :]).lower()
                    extra[key] = (*extra.get(key, ()), *value.split("\n"))
        return User(name, uid, tuple(groups), extra)


def _read_single_value(headers: Mapping[str, str], names: Sequence[str]) -> str:
    """Returns the value of the first of these headers that is not empty, or "".

    Of a repeated header, kube-apiserver reads only the first value, even if that is empty.
    """
    for name in names:
        if value := headers.get(name, "").partition("\n")[0]:
            return value
    return ""


def _find_issuers(der: bytes, proxies: Sequence[Any], clients: Sequence[Any]) -> _Issuers:
    from cryptography import x509
    from cryptography.x509.oid import NameOID

    try:
        certificate = x509.load_der_x509_certificate(der)
        names = [str(attribute.value) for attribute in certificate.subject.get_attributes_for_oid(NameOID.COMMON_NAME)]
    except ValueError:
        return _Issuers(False, False, "")
    return _Issuers(
        _is_issued_by(certificate, proxies), _is_issued_by(certificate, clients), names[-1] if names else ""
    )


def _is_issued_by(certificate: Any, authorities: Sequence[Any]) -> bool:
    from cryptography.exceptions import InvalidSignature

    for authority in authorities:
        try:
            certificate.verify_directly_issued_by(authority)
            return True
        except ValueError, TypeError, InvalidSignature:
            continue
    return False
