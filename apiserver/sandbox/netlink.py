"""Configures the interfaces, addresses and routes of the current network namespace with rtnetlink.

Does the same as `ip link`, `ip address` and `ip route`, but without starting a process: a pod's network is ready in about 1 ms.
Numbers and layouts: rtnetlink(7), and linux/if_link.h, if_addr.h and rtnetlink.h.
"""

from __future__ import annotations

import os
import socket
import struct

_RTM_NEWLINK = 16
_RTM_NEWADDR = 20
_RTM_DELADDR = 21
_RTM_NEWROUTE = 24
_CREATE_FLAGS = 0x1 | 0x4 | 0x400  # NLM_F_REQUEST, NLM_F_ACK, NLM_F_CREATE
_IFF_UP = 1
_IFLA_IFNAME, _IFLA_MASTER, _IFLA_LINKINFO, _IFLA_NET_NS_FD = 3, 10, 18, 28  # attributes of a link
_IFLA_INFO_KIND = 1
_IFLA_INFO_DATA = 2
_IFLA_INFO_SLAVE_KIND = 4
_IFLA_INFO_SLAVE_DATA = 5
_VETH_INFO_PEER, _IFLA_BRPORT_MODE = 1, 4  # attributes of a veth pair, and of a port of a bridge
_IFA_ADDRESS, _IFA_LOCAL = 1, 2
_RTA_DST, _RTA_OIF, _RTA_GATEWAY = 1, 4, 5  # attributes of a route


def create_bridge(name: str) -> None:
    _change_link(0, _string(_IFLA_IFNAME, name) + _attribute(_IFLA_LINKINFO, _string(_IFLA_INFO_KIND, "bridge")))


def create_veth_pair(name: str, bridge: str, namespace: int) -> None:
    """Connects a network namespace to the bridge: the interface `name` here, `eth0` there.

    The bridge may send a frame back to its source (hairpin), so that a pod can reach itself through a Service.
    """
    peer = _attribute(_VETH_INFO_PEER, _link(0) + _number(_IFLA_NET_NS_FD, namespace) + _string(_IFLA_IFNAME, "eth0"))
    info = _attribute(_IFLA_LINKINFO, _string(_IFLA_INFO_KIND, "veth") + _attribute(_IFLA_INFO_DATA, peer))
    _change_link(0, _string(_IFLA_IFNAME, name) + _number(_IFLA_MASTER, socket.if_nametoindex(bridge)) + info, up=True)
    hairpin = _attribute(_IFLA_INFO_SLAVE_DATA, _attribute(_IFLA_BRPORT_MODE, b"\1"))
    _change_link(
        socket.if_nametoindex(name), _attribute(_IFLA_LINKINFO, _string(_IFLA_INFO_SLAVE_KIND, "bridge") + hairpin)
    )


def set_up(name: str) -> None:
    _change_link(socket.if_nametoindex(name), b"", up=True)


def add_address(name: str, address: str, prefix_length: int) -> None:
    _change_address(_RTM_NEWADDR, name, address, prefix_length)


def remove_address(name: str, address: str, prefix_length: int) -> None:
    _change_address(_RTM_DELADDR, name, address, prefix_length)


def _change_address(change: int, name: str, address: str, prefix_length: int) -> None:
    packed = socket.inet_aton(address)
    header = struct.pack("=BBBBI", socket.AF_INET, prefix_length, 0, 0, socket.if_nametoindex(name))
    _request(change, header + _attribute(_IFA_ADDRESS, packed) + _attribute(_IFA_LOCAL, packed))


def add_route(destination: str, prefix_length: int, *, gateway: str = "", device: str = "") -> None:
    """Adds a route. A `prefix_length` of 0 means the default route."""
    header = struct.pack("=BBBBBBBBI", socket.AF_INET, prefix_length, 0, 0, 254, 3, 253 if device else 0, 1, 0)
    target = _attribute(_RTA_DST, socket.inet_aton(destination)) if prefix_length else b""
    interface = _number(_RTA_OIF, socket.if_nametoindex(device)) if device else b""
    _request(
        _RTM_NEWROUTE,
        header + target + interface + (_attribute(_RTA_GATEWAY, socket.inet_aton(gateway)) if gateway else b""),
    )


def _change_link(index: int, attributes: bytes, *, up: bool = False) -> None:
    _request(_RTM_NEWLINK, _link(index, _IFF_UP if up else 0) + attributes)


def _link(index: int, flags: int = 0) -> bytes:
    return struct.pack("=BxHiII", socket.AF_UNSPEC, 0, index, flags, flags)


def _attribute(kind: int, value: bytes) -> bytes:
    return struct.pack("=HH", 4 + len(value), kind) + value + bytes(-len(value) % 4)


def _number(kind: int, value: int) -> bytes:
    return _attribute(kind, struct.pack("=I", value))


def _string(kind: int, value: str) -> bytes:
    return _attribute(kind, value.encode() + b"\0")


def _request(kind: int, body: bytes) -> None:
    """Sends a request. Raises OSError if the kernel rejects it."""
    with socket.socket(socket.AF_NETLINK, socket.SOCK_RAW, 0) as kernel:
        kernel.send(struct.pack("=IHHII", 16 + len(body), kind, _CREATE_FLAGS, 1, 0) + body)
        (error,) = struct.unpack_from("=i", kernel.recv(4096), 16)
    if error:
        raise OSError(-error, os.strerror(-error))
