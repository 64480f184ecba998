"""A user can import each type that a fixture returns or raises from the fixture's package, to annotate it or to catch it.

The types come from the source. The search begins with the fixtures, and follows the annotations of public members and the
"Raises" sections of their docstrings.
"""

from __future__ import annotations

import ast
import builtins
import inspect
import re
import sys
from collections.abc import Collection, Iterator
from functools import cache, cached_property
from importlib import import_module
from pathlib import Path
from typing import Any, get_args, get_origin

import pytest

import apiserver
import apiserver.explore
import kvcluster
from kvcluster import pytest_plugin

ROOT = Path(__file__).resolve().parents[2]
PACKAGES = ("kvcluster", "apiserver")
SECTION = re.compile(r"^(?:Raises|Warns):\n((?:    .*\n?)+)", re.MULTILINE)
OTHER_LIBRARIES = (apiserver.Client, kvcluster.EmbeddedClient, kvcluster.RemoteClient, kvcluster.Snapshot)
"""Where a fixture ends and another library begins: the clients, and Raft. Each has its own public modules."""
ERROR_IN_PROSE = re.compile(r"\b(?:[A-Z][a-z]+)+(?:Error|Warning)\b")


@cache
def index_classes() -> dict[str, list[str]]:
    """Returns the modules that define a class, by its name."""
    modules: dict[str, list[str]] = {}
    for package in PACKAGES:
        for path in (ROOT / package).rglob("*.py"):
            module = ".".join(path.relative_to(ROOT).with_suffix("").parts).removesuffix(".__init__")
            for name in re.findall(r"^class (\w+)", path.read_text(), re.MULTILINE):
                modules.setdefault(name, []).append(module)
    return modules


@cache
def read_imports(module: str) -> dict[str, tuple[str, str]]:
    """Returns the source and the original name of all that a module imports, also for type checkers only."""
    nodes = ast.walk(ast.parse(inspect.getsource(sys.modules[module])))
    imports = [node for node in nodes if isinstance(node, ast.ImportFrom) and node.module]
    return {alias.asname or alias.name: (node.module, alias.name) for node in imports for alias in node.names}


@cache
def read_type_parameters(module: str) -> set[str]:
    nodes = ast.walk(ast.parse(inspect.getsource(sys.modules[module])))
    return {node.name for node in nodes if isinstance(node, ast.TypeVar)}


def resolve(dotted_name: str, module: str) -> list[Any]:
    """Returns what a name can mean in a module. A docstring may name an error that its module does not import."""
    name, *attributes = dotted_name.split(".")
    if hasattr(sys.modules[module], name):
        found = [getattr(sys.modules[module], name)]
    elif hasattr(builtins, name) or name in read_type_parameters(module):
        return []
    elif name in PACKAGES:
        found = [import_module(name)]
    elif name in read_imports(module):
        source, original = read_imports(module)[name]
        found = [getattr(import_module(source), original, None)]
    else:
        found = [getattr(import_module(source), name) for source in index_classes().get(name, ())]
    for attribute in attributes:
        found = [getattr(each, attribute, None) for each in found]
    return found


def find_classes(annotation: Any, module: str) -> Iterator[type]:
    """Yields our classes in an annotation, which may be a string, an alias or a generic type."""
    annotation = getattr(annotation, "__forward_arg__", annotation)
    if isinstance(annotation, str):
        for name in re.findall(r"[A-Za-z_][\w.]*", re.sub(r"Literal\[.*?\]", "", annotation)):
            for found in resolve(name, module):
                if not isinstance(found, str):
                    yield from find_classes(found, module)
    elif get_origin(annotation) is not None:
        for part in (get_origin(annotation), *get_args(annotation)):
            if not isinstance(part, str):
                yield from find_classes(part, module)
    elif inspect.isclass(annotation) and annotation.__module__.startswith(PACKAGES):
        yield annotation


def find_outcomes(function: Any) -> Iterator[type]:
    """Yields our classes that a function returns, and the errors and warnings that its docstring names."""
    docstring = inspect.getdoc(function) or ""
    function = inspect.unwrap(function)
    module = function.__module__
    yield from find_classes(getattr(function, "__annotations__", {}).get("return"), module)
    names = ERROR_IN_PROSE.findall(docstring)
    for section in SECTION.findall(docstring):
        names += re.findall(r"^    (\w[\w., ]*):", section, re.MULTILINE)
    yield from find_classes(" ".join(names), module)


def list_results(cls: type) -> Iterator[tuple[str, type]]:
    """Yields each public member of a class with each of our classes that it leads to."""
    for base in cls.__mro__:
        if not base.__module__.startswith(PACKAGES):
            continue
        for generic_base in vars(base).get("__orig_bases__", ()):
            if get_origin(generic_base) is list:
                yield from (("[]", found) for found in find_classes(generic_base, base.__module__))
        for name, annotation in inspect.get_annotations(base).items():
            if is_public(base, name):
                yield from ((name, found) for found in find_classes(annotation, base.__module__))
        for name, member in vars(base).items():
            if isinstance(member, property):
                member = member.fget
            elif isinstance(member, cached_property):
                member = member.func
            elif hasattr(member, "__get__"):  # a decorator may have replaced the method with a descriptor
                member = getattr(base, name)
            if inspect.isroutine(member) and is_public(base, name):
                yield from ((name, found) for found in find_outcomes(member))


def is_public(cls: type, name: str) -> bool:
    if name in ("__iter__", "__anext__", "__getitem__", "__enter__", "__aenter__", "__exit__", "__aexit__"):
        return True
    return not name.startswith("_") and f'"{cls.__module__}.{cls.__name__}.{name}"' not in read_docs_extension()


@cache
def read_docs_extension() -> str:
    """Returns the source that lists the INTERNAL members. Importing it would need the tools that build the docs."""
    return (ROOT / "tools/docs_extension.py").read_text()


def find_types(fixture: str, *, stop_at: Collection[type] = ()) -> dict[type, str]:
    """Returns the types that a fixture leads to, each with a way to get it, such as "kube.node.device".

    The search does not follow the members of the classes in `stop_at`.
    """
    ways = dict.fromkeys(find_outcomes(inspect.unwrap(getattr(pytest_plugin, fixture))), fixture)
    pending = list(ways)
    while pending:
        cls = pending.pop(0)
        if cls in stop_at:
            continue
        for name, found in list_results(cls):
            if found not in ways:
                ways[found] = f"{ways[cls]}.{name}"
                pending.append(found)
    return ways


def is_result_of_explore(cls: type) -> bool:
    return cls.__module__.startswith("apiserver.explore.") and not issubclass(cls, BaseException)


def is_exported(cls: type, module: Any) -> bool:
    return cls.__name__ in module.__all__ and getattr(module, cls.__name__) is cls


@pytest.mark.parametrize(
    ("fixture", "package"),
    [("kube", apiserver), ("etcd", kvcluster)],
    ids=["kube", "etcd"],
)
def test_each_type_of_a_fixture_is_in_its_package(fixture: str, package: Any):
    # `kube.aio.store` is an etcd, whose types are those of the other fixture.
    stop_at = (*OTHER_LIBRARIES, kvcluster.AsyncCluster) if package is apiserver else OTHER_LIBRARIES
    missing = []
    for cls, way in find_types(fixture, stop_at=stop_at).items():
        home = package
        if is_result_of_explore(cls):
            home = apiserver.explore
        elif cls.__module__.startswith(("kvcluster.cluster", "kvcluster.client")):
            home = kvcluster
        if not is_exported(cls, home):
            missing.append(f"{cls.__module__}.{cls.__name__}, from {way}")
    assert missing == []


@pytest.mark.parametrize("fixture", ["kube", "etcd"])
def test_each_type_of_a_fixtures_clients_is_in_a_public_module(fixture: str):
    reference = "".join(path.read_text() for path in ROOT.glob("docs/api/*.md"))
    names = re.findall(r"^::: (\S+)", reference, re.MULTILINE)
    modules = [import_module(name) for name in names]
    missing = [
        way for cls, way in find_types(fixture).items() if not any(is_exported(cls, module) for module in modules)
    ]
    assert missing == []


def test_the_search_follows_each_kind_of_member():
    assert {
        apiserver.Node,  # a method
        apiserver.Requests,  # a property
        apiserver.AsyncFault,  # a decorated method of `aio`
        apiserver.HistoryEntry,  # an item of a list
        apiserver.explore.Point,  # a field of a field
        apiserver.ManifestError,  # a "Raises" section
    } <= set(find_types("kube"))


def test_only_explore_exports_the_types_of_its_result():
    results = [cls.__name__ for cls in find_types("kube") if is_result_of_explore(cls)]
    assert [name for name in results if hasattr(apiserver, name)] == []


@pytest.mark.parametrize("cls", [apiserver.LoggedRequest, kvcluster.LoggedRequest], ids=PACKAGES[::-1])
def test_a_logged_request_shows_only_its_documented_members(cls: type):
    fixture = "kube" if cls is apiserver.LoggedRequest else "etcd"
    page = (ROOT / f"docs/fixtures/{fixture}-logged-request.md").read_text()
    assert {name for name in dir(cls) if not name.startswith("_")} == set(re.findall(r"^\| `(\w+)", page, re.MULTILINE))
