"""Every listener sets its backlog: asyncio's default of 100 resets connections that arrive in a burst."""

from __future__ import annotations

import ast
import re
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
CREATES_SERVER = re.compile(r"\.(create|start)_(unix_)?server\b")


def test_every_listener_sets_its_backlog():
    sources = {path: path.read_text() for top in ("kvcluster", "apiserver") for path in (ROOT / top).rglob("*.py")}
    without = [
        f"{path.relative_to(ROOT)}:{call.lineno}"
        for path, source in sources.items()
        if CREATES_SERVER.search(source)
        for call in ast.walk(ast.parse(source))
        if isinstance(call, ast.Call)
        and isinstance(call.func, ast.Attribute)
        and CREATES_SERVER.fullmatch(f".{call.func.attr}")
        and "backlog" not in [keyword.arg for keyword in call.keywords]
    ]
    assert not without, "pass backlog=BACKLOG, or use serve_tcp (kvcluster.support.sockets.listening)"
