"""TLS for clients and between members: certificate checks, users by certificate name, reloading, settings, bad files."""

from __future__ import annotations

import asyncio
import datetime
import ipaddress
import os
import socket
import ssl
from pathlib import Path
from typing import Any
from unittest.mock import AsyncMock

import aiohttp
import grpc
import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.x509.oid import NameOID

from kvcluster import pb
from kvcluster.errors import ConfigError
from kvcluster.peer.handshake import dial, fetch_membership
from kvcluster.server import MemberServer
from kvcluster.support.configuration.tls_files import TlsFiles
from kvcluster.support.security.pki import load_pair, make_ca, parse_request, sign_request
from kvcluster.support.security.tls import (
    RELOAD_TICKS,
    ReloadingTls,
    build_peer_client_context,
    build_server_context,
    extract_common_name,
)
from tests.helpers.ports import free_ports
from tests.helpers.repetitions import integration_after

from .conftest import StartServer, Stubs, address_of, build_member_config


class Authority:
    """A certificate authority that writes its files to a directory."""

    def __init__(self, directory: Path, name: str = "ca") -> None:
        self._directory, self._pair = directory, make_ca(name)
        self.ca_file = self.write(f"{name}.crt", self._pair.certificate)

    def write(self, name: str, data: bytes) -> str:
        path = self._directory / name
        path.write_bytes(data)
        return str(path)

    def revoke(self, certificate_file: str, encoding: serialization.Encoding, *, days_ago: int = 0) -> str:
        """Writes a revocation list that contains one certificate and expires after two days, and returns its path."""
        now = datetime.datetime.now(datetime.UTC) - datetime.timedelta(days=days_ago)
        serial = x509.load_pem_x509_certificate(Path(certificate_file).read_bytes()).serial_number
        revoked = x509.RevokedCertificateBuilder(serial, now).build()
        until = now + datetime.timedelta(days=2)
        own, key = load_pair(self._pair)
        builder = x509.CertificateRevocationListBuilder(own.subject, now, until, revoked_certificates=[revoked])
        return self.write("revoked.crl", builder.sign(key, hashes.SHA256()).public_bytes(encoding))

    def issue(self, name: str, *, file: str = "", seconds: float = 3600.0) -> tuple[str, str]:
        """Writes a certificate for a Common Name, which servers and clients can use. Returns the paths (certificate, key).

        It is valid for `seconds`. With a negative number it has expired.
        """
        key = ec.generate_private_key(ec.SECP256R1())
        names = [x509.DNSName("localhost"), x509.IPAddress(ipaddress.ip_address("127.0.0.1"))]
        request = x509.CertificateSigningRequestBuilder().subject_name(
            x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, name)])
        )
        request = request.add_extension(x509.SubjectAlternativeName(names), critical=False)
        pem = request.sign(key, hashes.SHA256()).public_bytes(serialization.Encoding.PEM)
        usages = ("digital signature", "server auth", "client auth")
        certificate = sign_request(self._pair, parse_request(pem), usages, seconds)
        private = key.private_bytes(
            serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
        )
        file = file or name
        return self.write(f"{file}.crt", certificate), self.write(f"{file}.key", private)


@pytest.fixture
def authority(tmp_path: Path) -> Authority:
    return Authority(tmp_path)


def server_files(authority: Authority, **fields: Any) -> TlsFiles:
    return TlsFiles(*authority.issue("server"), **fields)


def channel_to(server: MemberServer, authority: Authority, name: str = "", seconds: float = 3600.0) -> grpc.aio.Channel:
    """Opens a channel that trusts `authority`, with a client certificate for `name` unless that is empty."""
    files = authority.issue(name, file=f"client-{name}", seconds=seconds) if name else None
    return channel_with(server, authority, files)


def channel_with(server: MemberServer, authority: Authority, files: tuple[str, str] | None) -> grpc.aio.Channel:
    """Opens a channel with the client certificate and key at the paths in `files`."""
    certificate, key = (Path(file).read_bytes() for file in files) if files else (None, None)
    credentials = grpc.ssl_channel_credentials(Path(authority.ca_file).read_bytes(), key, certificate)
    return grpc.aio.secure_channel(server.client_url.removeprefix("https://"), credentials)


async def count(channel: grpc.aio.Channel, key: bytes) -> int:
    """Returns the number of keys in the response to a range request."""
    return int((await Stubs(channel).Range(key=key)).count)


URLS = ("https://127.0.0.1:0",)


def pass_ticks(server: MemberServer) -> None:
    """Advances the ticks until the server checks for new files."""
    for _ in range(RELOAD_TICKS):
        for callback in server.driver.on_tick:
            callback()


async def test_connections_with_and_without_tls_share_a_port(start: StartServer, authority: Authority):
    address = f"127.0.0.1:{free_ports(1)[0]}"
    urls = (f"https://{address}", f"http://{address}")
    server = await start(listen_client_urls=urls, client_tls=server_files(authority))
    assert [member.client_urls for member in server.member.members()] == [urls]
    async with grpc.aio.insecure_channel(address) as plain, channel_to(server, authority) as secure:
        assert await count(plain, b"k") == await count(secure, b"k") == 0


async def test_grpc_and_http_share_a_port(start: StartServer, authority: Authority):
    server = await start(listen_client_urls=URLS, client_tls=server_files(authority))
    assert server.client_url.startswith("https://")
    async with channel_to(server, authority) as channel:
        assert await count(channel, b"k") == 0
    context = ssl.create_default_context(cafile=authority.ca_file)
    async with aiohttp.ClientSession() as session, session.get(f"{server.client_url}/health", ssl=context) as response:
        assert (await response.json(content_type=None))["health"] == "true"


async def test_http2_is_preferred(start: StartServer, authority: Authority):
    server = await start(listen_client_urls=URLS, client_tls=server_files(authority))
    for offered, chosen in ((["http/1.1", "h2"], "h2"), (["http/1.1"], "http/1.1"), (["h2"], "h2")):
        context = ssl.create_default_context(cafile=authority.ca_file)
        context.set_alpn_protocols(offered)
        _, writer = await asyncio.open_connection(*address_of(server), ssl=context)
        assert writer.get_extra_info("ssl_object").selected_alpn_protocol() == chosen
        writer.close()


async def test_cipher_suites_are_limited_to_the_configured_ones(start: StartServer, authority: Authority):
    suites = ("TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384", "TLS_ECDHE_RSA_WITH_AES_128_CBC_SHA")
    files = server_files(authority, cipher_suites=suites, max_version="TLS1.2")
    server = await start(listen_client_urls=URLS, client_tls=files)
    context = ssl.create_default_context(cafile=authority.ca_file)
    _, writer = await asyncio.open_connection(*address_of(server), ssl=context)
    assert writer.get_extra_info("cipher")[0] == "ECDHE-ECDSA-AES256-GCM-SHA384"
    writer.close()


@pytest.mark.parametrize("encoding", [serialization.Encoding.PEM, serialization.Encoding.DER])
@pytest.mark.parametrize("days_ago", integration_after(1, [0, 3]))
async def test_revoked_client_certificate_is_rejected(
    start: StartServer, authority: Authority, encoding: serialization.Encoding, days_ago: int
):
    """Others are accepted, even if the revocation list has expired."""
    revoked = authority.issue("mallory")
    crl_file = authority.revoke(revoked[0], encoding, days_ago=days_ago)
    files = server_files(authority, trusted_ca_file=authority.ca_file, client_cert_auth=True, crl_file=crl_file)
    server = await start(listen_client_urls=URLS, client_tls=files)
    async with channel_to(server, authority, "alice") as channel:
        assert await count(channel, b"k") == 0
    async with channel_with(server, authority, revoked) as channel:
        with pytest.raises(grpc.aio.AioRpcError):
            await count(channel, b"k")


@pytest.mark.parametrize("version", [ssl.TLSVersion.TLSv1_2, ssl.TLSVersion.TLSv1_3])
async def test_certificate_that_is_revoked_later_is_rejected(
    start: StartServer, authority: Authority, version: ssl.TLSVersion
):
    """Also if the client resumes an earlier TLS session."""
    mallory, pem = authority.issue("mallory"), serialization.Encoding.PEM
    crl_file = authority.revoke(authority.issue("other")[0], pem, days_ago=1)
    files = server_files(authority, trusted_ca_file=authority.ca_file, client_cert_auth=True, crl_file=crl_file)
    server = await start(listen_client_urls=URLS, client_tls=files)
    context = ssl.create_default_context(cafile=authority.ca_file)
    context.maximum_version = version
    context.load_cert_chain(*mallory)

    def ask(session: ssl.SSLSession | None) -> tuple[bytes, ssl.SSLSession | None]:
        """Returns the start of the response, empty if the server rejects the connection, and the TLS session."""
        try:
            plain = socket.create_connection(address_of(server))
            with context.wrap_socket(plain, server_hostname="localhost", session=session) as secure:
                secure.sendall(b"GET /version HTTP/1.1\r\nHost: localhost\r\n\r\n")
                return secure.recv(12), secure.session
        except OSError:
            return b"", None

    response, session = await asyncio.to_thread(ask, None)
    assert response == b"HTTP/1.1 200"
    authority.revoke(mallory[0], pem)
    for earlier in (None, session):
        assert (await asyncio.to_thread(ask, earlier))[0] == b""


async def test_client_rejects_a_server_of_another_authority(start: StartServer, authority: Authority, tmp_path: Path):
    server = await start(listen_client_urls=URLS, client_tls=server_files(authority))
    (tmp_path / "other").mkdir()
    async with channel_to(server, Authority(tmp_path / "other")) as channel:
        with pytest.raises(grpc.aio.AioRpcError) as raised:
            await count(channel, b"k")
        assert raised.value.code() is grpc.StatusCode.UNAVAILABLE


@pytest.mark.parametrize("client_cert_auth", [True, False])
async def test_clients_need_a_valid_certificate(start: StartServer, authority: Authority, client_cert_auth: bool):
    """As in etcd, --trusted-ca-file alone requires one."""
    files = server_files(authority, trusted_ca_file=authority.ca_file, client_cert_auth=client_cert_auth)
    server = await start(listen_client_urls=URLS, client_tls=files)
    async with channel_to(server, authority, "alice") as channel:
        assert await count(channel, b"k") == 0
    without_certificate, expired = (
        channel_to(server, authority),
        channel_to(server, authority, "expired", seconds=-60.0),
    )
    for rejected in (without_certificate, expired):
        async with rejected as channel:
            with pytest.raises(grpc.aio.AioRpcError) as raised:
                await count(channel, b"k")
            assert raised.value.code() is grpc.StatusCode.UNAVAILABLE


async def test_client_cert_auth_without_a_ca_file_trusts_the_cas_of_the_system(
    start: StartServer, authority: Authority, monkeypatch: pytest.MonkeyPatch
):
    monkeypatch.setenv("SSL_CERT_FILE", authority.ca_file)
    server = await start(listen_client_urls=URLS, client_tls=server_files(authority, client_cert_auth=True))
    async with channel_to(server, authority, "alice") as channel:
        assert await count(channel, b"k") == 0
    async with channel_to(server, authority) as without_certificate:
        with pytest.raises(grpc.aio.AioRpcError):
            await count(without_certificate, b"k")


async def test_common_name_of_the_certificate_is_the_user(start: StartServer, authority: Authority):
    files = server_files(authority, trusted_ca_file=authority.ca_file, client_cert_auth=True)
    server = await start(listen_client_urls=URLS, client_tls=files, bcrypt_cost=4)
    async with channel_to(server, authority, "root") as root, channel_to(server, authority, "alice") as alice:

        async def call(method: str, request: Any) -> None:
            await root.unary_unary(f"/etcdserverpb.Auth/{method}")(request.SerializeToString(), timeout=10)

        for user in ("root", "alice"):
            await call("UserAdd", pb.AuthUserAddRequest(name=user, options=pb.UserAddOptions(no_password=True)))
        await call("UserGrantRole", pb.AuthUserGrantRoleRequest(user="root", role="root"))
        await call("RoleAdd", pb.AuthRoleAddRequest(name="r"))
        await call(
            "RoleGrantPermission", pb.AuthRoleGrantPermissionRequest(name="r", perm=pb.Permission(permType=0, key=b"a"))
        )
        await call("UserGrantRole", pb.AuthUserGrantRoleRequest(user="alice", role="r"))
        await call("AuthEnable", pb.AuthEnableRequest())
        assert await count(root, b"q") == 0
        assert await count(alice, b"a") == 0
        with pytest.raises(grpc.aio.AioRpcError, match="permission denied"):
            await count(alice, b"q")


def test_last_common_name_of_a_certificate_counts():
    """As in etcd and in our API server: whoever signs certificates may look at the same name."""
    subject = ((("commonName", "root"),), (("organizationName", "dev"),), (("commonName", "alice"),))
    assert extract_common_name({"subject": subject}) == "alice"
    assert extract_common_name({"subject": subject[1:2]}) == extract_common_name(None) == ""


async def test_auto_tls_creates_a_certificate(start: StartServer):
    server = await start(listen_client_urls=URLS, client_tls=TlsFiles(is_auto=True))
    certificate = await asyncio.to_thread(ssl.get_server_certificate, address_of(server))
    context = ssl.create_default_context(cadata=certificate)
    async with aiohttp.ClientSession() as session, session.get(f"{server.client_url}/version", ssl=context) as response:
        assert response.status == 200


async def test_plaintext_and_tls_ports_reject_each_others_clients(start: StartServer, authority: Authority):
    secure, plain = free_ports(2)
    urls = (f"https://127.0.0.1:{secure}", f"http://127.0.0.1:{plain}")
    await start(listen_client_urls=urls, client_tls=server_files(authority))
    async with aiohttp.ClientSession() as session:
        with pytest.raises(aiohttp.ClientError):
            await session.get(f"http://127.0.0.1:{secure}/health")
        with pytest.raises(aiohttp.ClientError):
            await session.get(f"https://127.0.0.1:{plain}/health", ssl=False)
        async with session.get(f"http://127.0.0.1:{plain}/health") as response:
            assert response.status == 200


async def test_each_connection_gets_the_certificate_that_is_on_disk(start: StartServer, authority: Authority):
    server = await start(listen_client_urls=URLS, client_tls=server_files(authority))
    context = ssl.create_default_context(cafile=authority.ca_file)

    async def served_name() -> str:
        _, writer = await asyncio.open_connection(*address_of(server), ssl=context)
        subject = dict(part[0] for part in writer.get_extra_info("peercert")["subject"])
        writer.transport.abort()
        return str(subject["commonName"])

    assert await served_name() == "server"
    cert_file, _ = authority.issue("renewed", file="server")
    os.utime(cert_file, ns=(1, 1))  # so that the mtime is sure to differ
    assert await served_name() == "renewed"
    authority.write("server.crt", b"nothing\n")
    for _ in range(2):
        with pytest.raises((ssl.SSLError, ConnectionError)):  # as on etcd 3.7.1
            await served_name()
    authority.issue("repaired", file="server")
    assert await served_name() == "repaired"


async def test_new_files_for_connections_between_members_are_loaded(authority: Authority):
    """In both directions."""
    files = TlsFiles(*authority.issue("server"), authority.ca_file, client_cert_auth=True, prefix="peer-")
    urls = {"m0": f"https://127.0.0.1:{free_ports(1)[0]}"}
    server = MemberServer(build_member_config("m0", urls, peer_tls=files))
    await server.start()
    try:
        cert_file, _ = authority.issue("renewed", file="server")
        os.utime(cert_file, ns=(1, 1))
        pass_ticks(server)
        callers: asyncio.Queue[str] = asyncio.Queue()

        async def note(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            callers.put_nowait(extract_common_name(writer.get_extra_info("peercert")))
            writer.transport.abort()

        other = await asyncio.start_server(note, "127.0.0.1", 0, ssl=build_server_context(files))
        for port in (int(urls["m0"].rsplit(":", 1)[1]), other.sockets[0].getsockname()[1]):
            _, writer = await asyncio.open_connection("127.0.0.1", port, ssl=server.driver.peers.client_context)
            assert extract_common_name(writer.get_extra_info("peercert")) == "renewed"
            writer.transport.abort()
        assert await callers.get() == "renewed"
        other.close()
    finally:
        await server.stop()


def test_certificate_that_changes_while_it_is_loaded_is_reported(authority: Authority, monkeypatch: pytest.MonkeyPatch):
    tls = ReloadingTls(server_files(authority))
    cert_file, _ = authority.issue("server")
    os.utime(cert_file, ns=(1, 1))
    monkeypatch.setattr(
        "kvcluster.support.security.tls.build_server_context",
        lambda files: authority.write("server.crt", b"incomplete\n"),
    )
    assert "do not match" in str(tls.reload_if_changed())


async def test_metrics_and_http_can_have_their_own_ports(start: StartServer):
    url, http_url = (f"http://127.0.0.1:{port}" for port in free_ports(2))
    await start(listen_metrics_urls=(url,), listen_client_http_urls=(http_url,))
    async with aiohttp.ClientSession() as session:
        for path, status in (("/metrics", 200), ("/readyz", 200), ("/v3/kv/range", 404)):
            async with session.get(url + path) as response:
                assert response.status == status
        async with session.post(f"{http_url}/v3/kv/range", json={"key": "YQ=="}) as response:
            assert response.status == 200


@pytest.mark.integration
async def test_members_reject_peers_without_a_certificate_of_their_authority(authority: Authority, tmp_path: Path):
    urls = {f"m{number}": f"https://127.0.0.1:{port}" for number, port in enumerate(free_ports(3))}
    servers = []
    try:
        for name in urls:
            files = TlsFiles(*authority.issue(name), authority.ca_file, client_cert_auth=True, prefix="peer-")
            server = MemberServer(build_member_config(name, urls, peer_tls=files))
            servers.append(server)
            await server.start()
        await asyncio.gather(*(server.ready() for server in servers))
        port = int(urls["m0"].rsplit(":", 1)[1])
        reader, writer = await asyncio.open_connection("127.0.0.1", port)
        writer.write(b"kvpeer1\n" + bytes(32))  # a peer without TLS
        assert await reader.read() == b""
        writer.close()

        (tmp_path / "other").mkdir()
        foreign = TlsFiles(*Authority(tmp_path / "other").issue("m1"), authority.ca_file)
        for files in (TlsFiles(trusted_ca_file=authority.ca_file), foreign):
            with pytest.raises((OSError, ValueError)):
                await fetch_membership(urls["m0"], build_peer_client_context(files))
        own = TlsFiles(*authority.issue("m1"), authority.ca_file)
        assert b"members" in await fetch_membership(urls["m0"], build_peer_client_context(own))
    finally:
        for server in servers:
            await server.stop()


@pytest.mark.parametrize(
    ("files", "message"),
    [
        (TlsFiles(cert_file="x"), "--cert-file and --key-file must be given together"),
        (TlsFiles("/nowhere", "/nowhere"), "--cert-file: cannot read /nowhere"),
        (TlsFiles(is_auto=True, client_cert_auth=True), "--client-cert-auth needs --trusted-ca-file"),
        (TlsFiles(is_auto=True, min_version="SSL3"), "is not one of TLS1.2, TLS1.3"),
        (TlsFiles(is_auto=True, min_version="TLS1.3", max_version="TLS1.2"), "is above"),
        (TlsFiles(is_auto=True, trusted_ca_file="/nowhere"), "--trusted-ca-file: cannot read /nowhere"),
        (TlsFiles(is_auto=True, cipher_suites=("TLS_X",)), "--cipher-suites: none of TLS_X is supported"),
        (TlsFiles(is_auto=True, crl_file="/nowhere"), "--client-crl-file: cannot read /nowhere"),
        (TlsFiles(is_auto=True, crl_file="/dev/null"), "--client-crl-file: /dev/null is not a revocation list"),
        (TlsFiles(), "needs --cert-file and --key-file, or --auto-tls"),
    ],
)
async def test_unusable_tls_settings_are_rejected(start: StartServer, files: TlsFiles, message: str):
    with pytest.raises(ConfigError, match=message):
        await start(listen_client_urls=URLS, client_tls=files)


async def test_key_of_another_certificate_is_rejected(start: StartServer, authority: Authority):
    cert_file, _ = authority.issue("one")
    _, key_file = authority.issue("two")
    with pytest.raises(ConfigError, match="do not match"):
        await start(listen_client_urls=URLS, client_tls=TlsFiles(cert_file, key_file))


async def test_a_member_without_certificates_verifies_peers_like_go(monkeypatch: pytest.MonkeyPatch):
    dial_streams = AsyncMock()
    monkeypatch.setattr("kvcluster.peer.handshake.dial_streams", dial_streams)
    await dial("https://peer:2380", client_context=None)
    context = dial_streams.call_args.kwargs["ssl"]
    assert context.check_hostname and not context.hostname_checks_common_name
