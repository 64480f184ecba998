"""Only the owners of tasks start tasks. All other code uses an owner from kvcluster/support/concurrency/tasks.py."""

from __future__ import annotations

import ast
import re
from pathlib import Path

import pytest

ROOT = Path(__file__).resolve().parents[2]
SPAWNS = ("create_task", "ensure_future", "TaskGroup")
MAY_SPAWN = re.compile("|".join([*SPAWNS, r"Task\(", "gather"]))
OWNERS = ("kvcluster/support/concurrency/", "kvcluster/support/sockets/listening.py")
"""The modules that implement an owner. A listener owns the tasks that set up its accepted connections."""
HOT_PATHS: dict[str, str] = {}
"""The modules in which an owner would cost too much, each with its measurement."""


def find_spawns(source: str) -> list[int]:
    """Returns the lines that start a task without an owner. `gather` does, and loses all errors but the first."""
    lines = []
    for node in ast.walk(ast.parse(source)):
        is_spawn = name_of(node) in SPAWNS or (isinstance(node, ast.Call) and name_of(node.func) == "Task")
        is_gather = name_of(node) == "gather" and ast.unparse(node) in ("gather", "asyncio.gather")
        if is_spawn or is_gather:
            lines.append(node.lineno)
    return lines


def name_of(node: ast.AST) -> str:
    if isinstance(node, ast.alias):
        return node.name
    return getattr(node, "attr", "") or getattr(node, "id", "")


def test_every_task_has_an_owner():
    spawns = []
    for path in (*(ROOT / "kvcluster").rglob("*.py"), *(ROOT / "apiserver").rglob("*.py")):
        name, source = path.relative_to(ROOT).as_posix(), path.read_text()
        if not name.startswith(OWNERS) and name not in HOT_PATHS and MAY_SPAWN.search(source):
            spawns += [f"{name}:{line}" for line in find_spawns(source)]
    assert not spawns, "use a Nursery or a Tasks:\n" + "\n".join(spawns)


@pytest.mark.parametrize(
    "source",
    [
        "loop.create_task(work())",
        "map(asyncio.ensure_future, works)",
        "from asyncio import create_task as spawn",
        "asyncio.Task(work())",
        "results = await asyncio.gather(one(), other())",
        "await asyncio.gather(*tasks, return_exceptions=True)",
    ],
)
def test_a_bare_spawn_is_found(source: str):
    assert find_spawns(source) == [1]
