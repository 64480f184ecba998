"""Only kvcluster.support.sockets.dialing opens TCP connections, so that all of them have TCP keepalive."""

from __future__ import annotations

import ast
import re
from pathlib import Path

import pytest

ROOT = Path(__file__).resolve().parents[2]
REQUIRED_KEYWORDS = {
    "open_connection": "sock",
    "create_connection": "sock",
    "TCPConnector": "socket_factory",
    "ClientSession": "connector",
    "sock_connect": None,
    "urlopen": None,
    "HTTPConnection": None,
    "HTTPSConnection": None,
}
"""The functions that dial, each with the argument that makes it use the caller's socket instead, if it has one."""
MAY_DIAL = re.compile("|".join(REQUIRED_KEYWORDS))
EXEMPT = {
    "kvcluster/support/sockets/dialing.py",
    "kvcluster/support/sockets/local_socket.py",  # Unix sockets, or their substitute on this host
    "apiserver/protocols/kubelet_socket.py",  # a blocking probe that closes its connection at once
}


def find_dials(source: str) -> list[int]:
    """Returns the lines that call a function which dials, or pass it to another function."""
    lines = []
    for call in ast.walk(ast.parse(source)):
        if not isinstance(call, ast.Call):
            continue
        name = name_of(call.func)
        keywords = [keyword.arg for keyword in call.keywords if keyword.arg]
        dials = name in REQUIRED_KEYWORDS and REQUIRED_KEYWORDS[name] not in keywords
        arguments = [*call.args, *(keyword.value for keyword in call.keywords)]
        if dials or any(name_of(argument) in REQUIRED_KEYWORDS for argument in arguments):
            lines.append(call.lineno)
    return lines


def name_of(node: ast.expr) -> str:
    return getattr(node, "attr", "") or getattr(node, "id", "")


def test_no_other_module_dials():
    dials = []
    for path in (*(ROOT / "kvcluster").rglob("*.py"), *(ROOT / "apiserver").rglob("*.py")):
        name, source = path.relative_to(ROOT).as_posix(), path.read_text()
        if name not in EXEMPT and MAY_DIAL.search(source):
            dials += [f"{name}:{line}" for line in find_dials(source)]
    assert not dials, "use kvcluster.support.sockets.dialing"


@pytest.mark.parametrize(
    "source", ["asyncio.open_connection(host, port)", "forward(asyncio.open_connection)", "ClientSession(**options)"]
)
def test_a_dial_is_found(source):
    assert find_dials(source) == [1]
