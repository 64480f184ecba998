"""The examples in the docstrings of both packages run.

An example is a paragraph of a docstring that is Python code. The examples of a module run in order and share their names. Unless
they have imports of their own, they see the names of their module. docstring_setups.py provides what else they assume.
"""

from __future__ import annotations

import ast
import asyncio
import importlib
import inspect
import re
import textwrap
from collections.abc import Iterator
from contextlib import AsyncExitStack
from pathlib import Path
from typing import Any

import pytest

from apiserver.features import DEFAULT_VERSION, find_features, using_features
from tests.docs.docstring_setups import SETUPS, SKETCHES
from tests.helpers.waiting import WAIT_S

ROOT = Path(__file__).resolve().parents[2]
LONG_STRING = re.compile(r'^([^"\n]*)"""(?s:(.*?))"""', re.M)
"""What precedes a string in its line, and the string. Parsing all modules would delay the collection of tests by seconds."""
STATEMENT = re.compile(r"^ *(await |async (with|for) |(with|while) [\w.]+\(|from \S+ import |\w+ = [\w.]+\()", re.M)
"""Recognizes an example also if it has a syntax error."""
STARTS_A_LOOP = re.compile(r"asyncio\.(run|Runner)\(")
NEED_A_VERSION = ("apiserver.features", "apiserver.objects")
"""Internal packages whose callers set the Kubernetes version. All other examples must choose it themselves."""
SMALLER = {"total=40_000": "total=40"}
ETCD_ADDRESS = re.compile(r"127\.0\.0\.1:2?2379")


def is_example(paragraph: str) -> bool:
    if STATEMENT.search(paragraph):
        return True
    try:
        tree = ast.parse(paragraph)
    except SyntaxError:
        return False
    return any(isinstance(node, ast.Call | ast.FunctionDef | ast.ClassDef) for node in ast.walk(tree))


def read_examples(source: str) -> Iterator[str]:
    for before, text in LONG_STRING.findall(source):
        if before.strip() in ("", "r"):
            yield from filter(is_example, map(textwrap.dedent, text.split("\n\n")[1:]))


def find_examples() -> dict[str, list[str]]:
    """The examples by the name of their module."""
    found = {}
    for path in sorted(path for package in ("kvcluster", "apiserver") for path in (ROOT / package).rglob("*.py")):
        if examples := list(read_examples(path.read_text())):
            found[".".join(path.relative_to(ROOT).with_suffix("").parts).removesuffix(".__init__")] = examples
    return found


EXAMPLES = find_examples()


async def run(code: str, names: dict[str, Any]) -> None:
    """Runs code that may await; in a thread if it starts an event loop of its own."""
    compiled = compile(code, "<example>", "exec", ast.PyCF_ALLOW_TOP_LEVEL_AWAIT)
    result = await asyncio.to_thread(eval, compiled, names) if STARTS_A_LOOP.search(code) else eval(compiled, names)
    if inspect.iscoroutine(result):
        await result


@pytest.mark.parametrize("module", sorted(EXAMPLES.keys() - SKETCHES))
async def test_examples_in_docstrings_run(module: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    monkeypatch.chdir(tmp_path)
    examples = EXAMPLES[module]
    names = {} if examples[0].startswith("from ") else dict(vars(importlib.import_module(module)))
    async with asyncio.timeout(WAIT_S), AsyncExitStack() as stack:
        names["stack"] = stack
        if module.startswith(NEED_A_VERSION):
            stack.enter_context(using_features(find_features(DEFAULT_VERSION)))
        await run(SETUPS.get(module, ""), names)
        for example in examples:
            for large, small in SMALLER.items():
                example = example.replace(large, small)
            await run(ETCD_ADDRESS.sub(lambda _: names["address"], example), names)


def test_every_setup_and_sketch_belongs_to_an_example():
    assert SETUPS.keys() | SKETCHES <= EXAMPLES.keys()
