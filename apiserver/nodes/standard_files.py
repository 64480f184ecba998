"""The content of the files that manifests expect on every machine, such as /etc/hosts and the CA certificates.

/etc/hosts, /etc/resolv.conf and /etc/machine-id are generated for the node. The others are copied from the host, and must
not give a pod anything private. So a file is copied only if every user of the host may read it, and only as far as it is
what its place promises: of a file with a certificate and its private key, the node gets the certificate.
"""

from __future__ import annotations

import os
import re
import socket
import stat
import struct
from collections.abc import Callable, Iterator
from contextlib import suppress
from pathlib import Path, PurePosixPath
from typing import NamedTuple
from uuid import NAMESPACE_DNS, UUID, uuid5

from apiserver.nodes.host_resolver import read_node_resolver
from apiserver.nodes.pods import ClusterDns, format_resolver

HOSTS = PurePosixPath("/etc/hosts")
MAX_FILE_BYTES = 16 * 1024 * 1024
"""The size of the largest file that is read. A bundle of all public CA certificates has less than 1 MiB."""

_CERTIFICATE = re.compile(rb"-----BEGIN ((?:TRUSTED )?CERTIFICATE)-----[A-Za-z0-9+/=\s]+-----END \1-----")
_ZONE_TABLES = re.compile(r".*\.tab|tzdata\.zi|leapseconds|leap-seconds\.list")
_UTC = b"TZif" + bytes(16) + struct.pack("!6I", 0, 0, 0, 0, 1, 4) + bytes(6) + b"UTC\0"
"""The time zone of a host without /etc/localtime: no transitions, and one type with the offset 0 (RFC 8536)."""

Filter = Callable[[str, bytes], bytes]
"""Returns what a node may have of a file, given the file's name and content. With b"", the file is left out."""


def _keep_all(name: str, content: bytes) -> bytes:
    return content


def _keep_certificates(name: str, content: bytes) -> bytes:
    return b"".join(match[0] + b"\n" for match in _CERTIFICATE.finditer(content))


def _keep_time_zones(name: str, content: bytes) -> bytes:
    return content if content.startswith(b"TZif") or _ZONE_TABLES.fullmatch(name) else b""


_COPIED: dict[str, Filter] = {
    "/etc/os-release": _keep_all,
    "/etc/localtime": _keep_time_zones,
    "/etc/timezone": _keep_all,
    "/usr/share/zoneinfo": _keep_time_zones,
    # Distributions keep their CA certificates in different places.
    "/etc/ssl/certs": _keep_certificates,
    "/etc/ssl/cert.pem": _keep_certificates,
    "/etc/pki/tls/certs": _keep_certificates,
    "/etc/pki/ca-trust/extracted": _keep_certificates,
    "/usr/share/ca-certificates": _keep_certificates,
    "/usr/local/share/ca-certificates": _keep_certificates,
}
_DEFAULTS = {"/etc/os-release": b'NAME="Linux"\nID=linux\nPRETTY_NAME="Linux"\n', "/etc/localtime": _UTC}
"""What a node gets if the host lacks the file, as a container often does."""

STANDARD_PATHS = tuple(map(PurePosixPath, ("/etc/hosts", "/etc/resolv.conf", "/etc/machine-id", *_COPIED)))
"""The files and directory trees that `StandardFiles` provides. None is inside another."""


class Entry(NamedTuple):
    """A file with its `content`, a symlink with its relative `target`, or a directory if both are None."""

    path: PurePosixPath
    content: bytes | None = None
    target: str | None = None


class StandardFiles(NamedTuple):
    """The standard files of one node.

    Attributes:
        node: The name of the node.
        address: Its IP address.
        dns: The DNS servers of the cluster.
        host_root: The directory from which the host's files are copied.
    """

    node: str
    address: str = "127.0.1.1"
    dns: ClusterDns = ClusterDns()
    host_root: Path = Path("/")

    def read_entries(self, path: PurePosixPath) -> Iterator[Entry]:
        """Yields what the node has at and below one of STANDARD_PATHS. A directory precedes its entries."""
        match str(path):
            case "/etc/hosts":
                yield Entry(path, self.build_hosts())
            case "/etc/resolv.conf":
                yield Entry(path, format_resolver(read_node_resolver(self.dns.node_server)).encode())
            case "/etc/machine-id":
                yield Entry(path, f"{derive_node_id(self.node).hex}\n".encode())
            case name:
                source = Path(os.path.realpath(self.host_root / path.relative_to("/")))
                copies = _copy(source, path, source, _COPIED[name]) if _is_public(source) else iter(())
                if (first := next(copies, None)) is not None:
                    yield first
                    yield from copies
                elif name in _DEFAULTS:
                    yield Entry(path, _DEFAULTS[name])

    def build_hosts(self) -> bytes:
        """Returns the node's /etc/hosts before any pod has changed it."""
        lines = ["127.0.0.1\tlocalhost", "::1\tlocalhost ip6-localhost ip6-loopback"]
        lines += [f"{self.address}\t{name}" for name in self._list_names()]
        return "".join(line + "\n" for line in lines).encode()

    def update_hosts(self, content: bytes) -> bytes:
        """Returns an /etc/hosts with the node's current address in the generated lines. Other lines stay."""
        for name in self._list_names():
            line = rf"^[\d.]+\t{re.escape(name)}$"
            content = re.sub(line.encode(), f"{self.address}\t{name}".encode(), content, count=1, flags=re.MULTILINE)
        return content

    def _list_names(self) -> list[str]:
        """With containerd, a pod with hostNetwork has the hostname of the host, and programs expect that name to resolve."""
        hostname = socket.gethostname()
        return [self.node] if hostname in (self.node, "localhost") else [hostname, self.node]


def derive_node_id(node: str) -> UUID:
    """Returns the ID of the node with this name. It is the same after a restart, and does not reveal the host's ID."""
    host_id = ""
    with suppress(OSError):
        host_id = Path("/etc/machine-id").read_text().strip()
    return uuid5(NAMESPACE_DNS, f"{node}.{host_id}")


def _copy(source: Path, path: PurePosixPath, tree: Path, keep: Filter) -> Iterator[Entry]:
    """Yields the public part of `source`, which is in the host's directory `tree`, as entries at the node's `path`.

    The caller has checked that every user may enter the directories above `source`.
    """
    try:
        is_link = source.is_symlink()
        real = Path(os.path.realpath(source)) if is_link else source
        if is_link and not _is_public(real):
            return
        mode = real.stat().st_mode
        if not mode & stat.S_IROTH:
            return
        if is_link and real.is_relative_to(tree):
            yield Entry(path, target=os.path.relpath(real, source.parent))
        elif stat.S_ISREG(mode):
            # A symlink out of the tree becomes a file, because its target would be missing in a pod that mounts the tree.
            with real.open("rb") as file:
                content = keep(real.name, file.read(MAX_FILE_BYTES))
            if content:
                yield Entry(path, content)
        elif stat.S_ISDIR(mode) and mode & stat.S_IXOTH and not is_link:
            # A symlink to a directory outside the tree is left out, because that directory may hold anything.
            yield Entry(path)
            for child in sorted(source.iterdir()):
                yield from _copy(child, path / child.name, tree, keep)
    except FileNotFoundError, NotADirectoryError, PermissionError:
        return


def _is_public(path: Path) -> bool:
    """Whether every user of the host may read a path. That this process may read it proves nothing: it may be root."""
    if not os.path.exists(path) or not path.stat().st_mode & stat.S_IROTH:
        return False
    return all(os.stat(parent).st_mode & stat.S_IXOTH for parent in path.parents)
