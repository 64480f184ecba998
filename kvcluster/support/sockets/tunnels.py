"""Opens a TCP connection through the proxy of a kubeconfig: by HTTP's CONNECT, or by SOCKS5 (RFC 1928 and RFC 1929)."""

from __future__ import annotations

import asyncio
import ipaddress
import socket
from base64 import b64encode
from urllib.parse import SplitResult, unquote_to_bytes, urlsplit

from kvcluster.support.sockets.dialing import dial_socket

MAX_HEAD_BYTES = 16 * 1024
"""A longer response to CONNECT fails the connection."""
_DEFAULT_PORTS = {"http": 80, "socks5": 1080}
_NO_LOGIN, _PASSWORD = b"\x00", b"\x02"
_IPV4, _NAME, _IPV6 = b"\x01", b"\x03", b"\x04"


async def open_tunnel(proxy_url: str, host: str, port: int) -> socket.socket:
    """Returns a socket that leads to the host, through an http:// or socks5:// proxy, which resolves the host's name.

    Raises OSError. The caller sets a timeout.
    """
    proxy = urlsplit(proxy_url)
    try:
        sock = await _connect(proxy)
        try:
            await (_request_socks if proxy.scheme == "socks5" else _request_connect)(sock, proxy, host, port)
        except BaseException:
            sock.close()
            raise
    except (OSError, ValueError) as error:  # SOCKS5 cannot encode a name or a password of over 255 bytes
        raise ConnectionError(f"the proxy {proxy.netloc.rpartition('@')[2]}: {error}") from None
    return sock


async def _connect(proxy: SplitResult) -> socket.socket:
    loop = asyncio.get_running_loop()
    addresses = await loop.getaddrinfo(
        proxy.hostname, proxy.port or _DEFAULT_PORTS[proxy.scheme], type=socket.SOCK_STREAM
    )
    for address in addresses:
        sock = socket.socket(*address[:3])
        sock.setblocking(False)
        try:
            await dial_socket(sock, str(address[4][0]), int(address[4][1]))
            return sock
        except BaseException as error:
            sock.close()
            if not isinstance(error, OSError) or address is addresses[-1]:
                raise
    raise ConnectionError("it has no address")


async def _exchange(sock: socket.socket, request: bytes, size: int) -> bytes:
    """Sends bytes, and reads exactly `size` bytes: any more would belong to the tunnel."""
    loop = asyncio.get_running_loop()
    if request:
        await loop.sock_sendall(sock, request)
    received = b""
    while len(received) < size:
        chunk = await loop.sock_recv(sock, size - len(received))
        if not chunk:
            raise ConnectionError("it closed the connection")
        received += chunk
    return received


def _read_login(proxy: SplitResult) -> tuple[bytes, bytes]:
    return unquote_to_bytes(proxy.username or ""), unquote_to_bytes(proxy.password or "")


async def _request_connect(sock: socket.socket, proxy: SplitResult, host: str, port: int) -> None:
    target = f"[{host}]:{port}" if ":" in host else f"{host}:{port}"
    request = f"CONNECT {target} HTTP/1.1\r\nHost: {target}\r\n".encode()
    if proxy.username is not None:
        request += b"Proxy-Authorization: Basic " + b64encode(b":".join(_read_login(proxy))) + b"\r\n"
    head = await _exchange(sock, request + b"\r\n", len("HTTP/1.1 200"))
    if not head.endswith(b" 200"):
        raise ConnectionError(f"it responded to CONNECT with {head.decode('latin-1')!r}")
    while not head.endswith((b"\n\r\n", b"\n\n")):
        if len(head) > MAX_HEAD_BYTES:
            raise ConnectionError("its response to CONNECT is too long")
        head += await _exchange(sock, b"", 1)


async def _request_socks(sock: socket.socket, proxy: SplitResult, host: str, port: int) -> None:
    methods = _NO_LOGIN if proxy.username is None else _NO_LOGIN + _PASSWORD
    response = await _exchange(sock, b"\x05" + _with_length(methods), 2)
    if response[0] != 5 or response[1:] not in methods:
        raise ConnectionError("it does not speak SOCKS5, or requires another login")
    if response[1:] == _PASSWORD:
        response = await _exchange(sock, b"\x01" + b"".join(map(_with_length, _read_login(proxy))), 2)
        if response[1]:
            raise ConnectionError("it rejected the password")

    try:
        ip = ipaddress.ip_address(host)
        address = (_IPV4 if ip.version == 4 else _IPV6) + ip.packed
    except ValueError:
        address = _NAME + _with_length(host.encode("idna"))
    response = await _exchange(sock, b"\x05\x01\x00" + address + port.to_bytes(2), 5)
    if response[1]:
        raise ConnectionError(f"it did not connect to {host}:{port} (SOCKS5 reply {response[1]})")
    # The response ends with an address, of which one byte was read, and a port.
    await _exchange(sock, b"", {_IPV4: 3, _IPV6: 15}.get(response[3:4], response[4]) + 2)


def _with_length(data: bytes) -> bytes:
    return bytes([len(data)]) + data
