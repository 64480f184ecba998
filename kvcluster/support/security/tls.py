"""TLS and mTLS from etcd's flags, with certificate reloading. Upstream: client/pkg/transport.

--cert-file --key-file            this server's certificate; loaded again when the files change
--trusted-ca-file                 the CA bundle that verifies other certificates; clients then need one (mTLS)
--client-cert-auth                the Common Name of a client's certificate is its user if authentication is enabled
--auto-tls                        creates a self-signed certificate
"""

# ruff: noqa: PLC0415 - members without TLS start faster without cryptography, tempfile and the trust store

from __future__ import annotations

import asyncio
import logging
import os
import socket
import ssl
from contextlib import suppress
from pathlib import Path
from typing import Any

from kvcluster.support.configuration.tls_files import TlsFiles
from kvcluster.support.errors import ConfigError
from kvcluster.support.files.user_files import read_file
from kvcluster.support.sockets.listening import accepted_socket
from kvcluster.support.timing import unpatched

log = logging.getLogger(__name__)

ALPN = ["h2", "http/1.1"]
"""The ALPN protocols, in etcd's order of preference. A proxy that offers both needs h2 to pass gRPC on."""
_CURVES = "X25519:P-256:P-384:P-521"
_POST_QUANTUM_GROUPS = "X25519MLKEM768:SecP256r1MLKEM768:SecP384r1MLKEM1024"
RELOAD_TICKS = 10
"""The number of ticks between checks for changed files of the peer port.

That is one second by default. Until the next check, new connections get the old certificate.
"""
REPEAT_REJECTION_S = 60.0
"""How long the same reason for a rejected certificate is not logged again. Clients retry several times per second."""


class ReloadingTls:
    """The reloadable TLS context for new connections. Call `refresh` before each handshake, or `tick` on each tick."""

    def __init__(self, files: TlsFiles, client_context: Any = None) -> None:
        """Loads the files. Raises ConfigError if they are invalid.

        `client_context`, from `build_peer_client_context`, gets reloaded certificates too.
        """
        from kvcluster.support.files.private_dir import PrivateDir

        self._client_context = client_context
        self._own_dir = None if files.cert_file else PrivateDir()  # deleted when this object is freed
        self._files = files if self._own_dir is None else _with_self_signed_certificate(files, Path(self._own_dir.name))
        self.context = build_server_context(self._files)
        self._mtimes = self._read_mtimes()
        self._ticks = 0

    def tick(self) -> None:
        self._ticks += 1
        if self._ticks % RELOAD_TICKS == 0 and (failure := self.reload_if_changed()) is not None:
            log.warning("invalid new certificate, using the old one: %s", failure)

    def refresh(self) -> None:
        """Loads files that have changed. As in etcd, handshakes fail while the files are invalid."""
        failure = self.reload_if_changed()
        if failure is None:
            self.context.sni_callback = None
            return
        log.warning("rejecting a TLS connection: %s", failure)
        self._mtimes = ()  # so that the next connection loads the files again
        # OpenSSL calls this for every handshake, also without a server name.
        self.context.sni_callback = lambda *_: ssl.ALERT_DESCRIPTION_INTERNAL_ERROR

    def _read_mtimes(self) -> tuple[float, ...]:
        files = self._files
        paths = (files.cert_file, files.key_file, files.crl_file, files.client_cert_file, files.client_key_file)
        return tuple(os.stat(path).st_mtime_ns for path in paths if path)

    def reload_if_changed(self) -> str | None:
        """Loads files that have changed. Returns an error message if they are invalid; the context is then unchanged."""
        try:
            mtimes = self._read_mtimes()
        except OSError as error:
            return f"{error.filename}: {error.strerror}"
        if mtimes == self._mtimes:
            return None
        self._mtimes = mtimes
        try:
            build_server_context(self._files)  # tests the files with a separate context first
            _load_chain(self.context, self._files.cert_file, self._files.key_file, self._files.prefix)
            if self._files.crl_file:
                _load_revocations(self.context, self._files)
            if self._client_context is not None:
                _load_client_chain(self._client_context, self._files)
        except ConfigError as error:
            return str(error)
        return None


def explain_rejections(context: ssl.SSLContext) -> None:
    """Makes a server's context send the alert of each failed handshake, and log why it rejects a certificate.

    asyncio and uvloop would only close the connection, and the client would report "EOF".
    """
    logged_s: dict[str, float] = {}  # by OpenSSL's reason, of which there are less than 100

    def log_rejection(reason: str) -> None:
        now_s = unpatched.monotonic()
        if reason not in logged_s or now_s - logged_s[reason] >= REPEAT_REJECTION_S:
            logged_s[reason] = now_s
            log.warning("rejected a client certificate in the TLS handshake: %s", reason)

    class ExplainingConnection(ssl.SSLObject):
        _failure: str | None = None

        def do_handshake(self) -> None:
            if self._failure is not None:
                raise ssl.SSLError(self._failure)
            try:
                super().do_handshake()
            except ssl.SSLWantReadError, ssl.SSLWantWriteError:
                raise
            except ssl.SSLError as error:
                self._failure = str(error)
                accepted = accepted_socket.get()
                if isinstance(error, ssl.SSLCertVerificationError):
                    log_rejection(error.verify_message)
                elif accepted is None:
                    raise  # some failures have no alert, such as plain HTTP, and that client would wait in vain
                if accepted is not None:
                    asyncio.get_running_loop().call_soon(_half_close, accepted)
                # The event loop sends OpenSSL's alert only if the handshake seems to go on. It ends with the client's next
                # bytes, with its close, or with the timeout of the handshake.
                raise ssl.SSLWantReadError from None

    context.sslobject_class = ExplainingConnection


def _half_close(connection: socket.socket) -> None:
    with suppress(OSError):  # the client has disconnected
        connection.shutdown(socket.SHUT_WR)


def use_groups_of_go(context: ssl.SSLContext) -> None:
    """Gives a server the key exchanges of Go's crypto/tls. It prefers a post-quantum one, and else takes the client's curve.

    The configuration of a host's OpenSSL may instead make a client start again with P-384, which doubles the CPU time of
    the handshake. That configuration stays in effect only if OpenSSL lacks one of the curves, as it may in FIPS mode.
    """
    for groups in (f"{_POST_QUANTUM_GROUPS}/{_CURVES}", _CURVES):  # the first needs OpenSSL 3.5
        with suppress(ssl.SSLError):
            context.set_groups(groups)
            return


def build_server_context(files: TlsFiles) -> Any:
    """Builds the TLS context of a server. Raises ConfigError."""
    from kvcluster.support.security.trust import load_ca_bundle

    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.set_alpn_protocols(ALPN)
    use_groups_of_go(context)
    _set_versions(context, files)
    _load_chain(context, files.cert_file, files.key_file, files.prefix)
    if files.trusted_ca_file:
        load_ca_bundle(context, _read_ca(files.trusted_ca_file, f"--{files.prefix}trusted-ca-file"))
        context.verify_mode = ssl.CERT_REQUIRED  # also without --client-cert-auth, as in etcd
    elif files.client_cert_auth:
        context.load_default_certs(ssl.Purpose.CLIENT_AUTH)
        context.verify_mode = ssl.CERT_REQUIRED
    explain_rejections(context)
    if files.crl_file:
        _load_revocations(context, files)
        context.options |= ssl.OP_NO_TICKET  # a resumed session would not be checked again
        context.num_tickets = 0
    return context


def build_peer_client_context(files: TlsFiles) -> Any:
    """Builds the TLS context for dialing peers. Self-signed certificates (--peer-auto-tls) cannot be verified."""
    flag = f"--{files.prefix}trusted-ca-file"
    verifies = bool(files.trusted_ca_file) or files.client_cert_auth
    context = _build_client_context(files.trusted_ca_file, flag, verifies=verifies)
    _set_versions(context, files)
    _load_client_chain(context, files)
    return context


def _load_client_chain(context: Any, files: TlsFiles) -> None:
    if files.client_cert_file:
        _load_chain(context, files.client_cert_file, files.client_key_file, f"{files.prefix}client-")
    elif files.cert_file:
        _load_chain(context, files.cert_file, files.key_file, files.prefix)


def build_grpc_client_context(
    *, ca_file: str = "", cert_file: str = "", key_file: str = "", insecure_skip_verify: bool = False
) -> Any:
    """Builds the TLS context of a client. Without ca_file it uses the system's CAs. Raises ConfigError."""
    if bool(cert_file) != bool(key_file):
        raise ConfigError("cert_file and key_file must be given together")
    context = _build_client_context(ca_file, "CA file", verifies=not insecure_skip_verify)
    context.set_alpn_protocols(["h2"])
    if cert_file:
        _load_named_chain(context, cert_file, key_file, "client certificate", "client key")
    return context


def _build_client_context(ca_file: str, name: str, *, verifies: bool) -> Any:
    from kvcluster.support.security.trust import build_client_context

    return build_client_context(_read_ca(ca_file, name) if ca_file else b"", verifies=verifies)


def extract_common_name(certificate: dict[str, Any] | None) -> str:
    """Returns the last Common Name of a certificate from `getpeercert`, or "" without a certificate."""
    rdns = (certificate or {}).get("subject", ())
    names = [str(value) for rdn in rdns for name, value in rdn if name == "commonName"]
    return names[-1] if names else ""


def _set_versions(context: Any, files: TlsFiles) -> None:
    versions = {"TLS1.2": ssl.TLSVersion.TLSv1_2, "TLS1.3": ssl.TLSVersion.TLSv1_3}
    context.minimum_version = versions.get(files.min_version, ssl.TLSVersion.TLSv1_2)
    if files.max_version:
        context.maximum_version = versions[files.max_version]
    if files.cipher_suites:
        try:
            context.set_ciphers(":".join(map(_openssl_name, files.cipher_suites)))
        except ssl.SSLError as error:
            raise ConfigError(f"--cipher-suites: none of {', '.join(files.cipher_suites)} is supported") from error


def _openssl_name(suite: str) -> str:
    """Converts a cipher suite name: TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256 → ECDHE-RSA-AES128-GCM-SHA256."""
    exchange, _, cipher = suite.removeprefix("TLS_").partition("_WITH_")
    cipher = cipher.replace("AES_", "AES").replace("_CBC", "").replace("POLY1305_SHA256", "POLY1305")
    return (cipher if exchange == "RSA" else f"{exchange}_{cipher}").replace("_", "-")


def _load_chain(context: Any, cert_file: str, key_file: str, prefix: str) -> None:
    _load_named_chain(context, cert_file, key_file, f"--{prefix}cert-file", f"--{prefix}key-file")


def _load_named_chain(context: Any, cert_file: str, key_file: str, cert_name: str, key_name: str) -> None:
    """Loads a certificate and its key. The names are those of the two settings, for errors."""
    _check_readable(cert_name, cert_file)
    _check_readable(key_name, key_file)

    def reject_encrypted_key() -> bytes:  # otherwise OpenSSL prompts, even in a worker process
        raise ConfigError(f"{key_name}: {key_file} is encrypted; as in etcd, the key must have no passphrase")

    try:
        context.load_cert_chain(cert_file, key_file, password=reject_encrypted_key)
    except (OSError, ValueError) as error:  # ssl.SSLError is an OSError
        raise ConfigError(f"{cert_name}: {cert_file} and {key_file} do not match: {error}") from error


def _read_ca(path: str, name: str) -> bytes:
    """Reads a CA bundle. Raises ConfigError, which begins with `name`, unless it contains a certificate."""
    from kvcluster.support.security.trust import load_ca_bundle

    _check_readable(name, path)
    bundle = read_file(path)
    try:
        load_ca_bundle(ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER), bundle)
    except ValueError as error:
        raise ConfigError(f"{name}: {path} has no certificates: {error}") from error
    return bundle


def _load_revocations(context: Any, files: TlsFiles) -> None:
    """Loads a revocation list in PEM or DER format; new connections with a certificate in it are rejected.

    As in etcd only the serial number counts. OpenSSL's own check would reject every client once the list has expired.
    """
    from cryptography import x509

    flag = "--peer-crl-file" if files.prefix else "--client-crl-file"
    _check_readable(flag, files.crl_file)
    data = read_file(files.crl_file)
    try:
        listed = x509.load_pem_x509_crl(data) if data.startswith(b"-----") else x509.load_der_x509_crl(data)
        revoked = frozenset(entry.serial_number for entry in listed)
    except ValueError as error:
        raise ConfigError(f"{flag}: {files.crl_file} is not a revocation list: {error}") from error

    explain_rejections(context)  # also drops the check of an earlier list

    class CheckedConnection(context.sslobject_class):
        def do_handshake(self) -> None:
            super().do_handshake()
            serial = int(str((self.getpeercert() or {}).get("serialNumber", "0")), 16)
            if serial in revoked:
                log.warning("rejected a connection: %s revokes the certificate with serial number %x", flag, serial)
                raise ssl.SSLCertVerificationError(f"certificate {serial:x} is revoked")

    context.sslobject_class = CheckedConnection


def _check_readable(flag: str, path: str) -> None:
    try:
        read_file(path)
    except OSError as error:
        raise ConfigError(f"{flag}: cannot read {path}: {error.strerror}") from error


def _with_self_signed_certificate(files: TlsFiles, directory: Path) -> TlsFiles:
    """Creates a self-signed certificate for localhost in the directory."""
    from kvcluster.support.security.pki import make_self_signed, write_pair

    write_pair(directory, "server", make_self_signed(("localhost", "127.0.0.1", "::1")))
    return files._replace(cert_file=str(directory / "server.crt"), key_file=str(directory / "server.key"))
