"""Packages import only what their entries in floors.toml allow. ARCHITECTURE.md explains the floors."""

from __future__ import annotations

import ast
import re
import sys
import tomllib
from collections.abc import Iterator, Sequence
from graphlib import TopologicalSorter
from pathlib import Path
from typing import Any

import pytest

ROOT = Path(__file__).resolve().parents[2]
FLOORS = tomllib.loads((ROOT / "tests/architecture/floors.toml").read_text())

IMPURE = {"asyncio", "socket", "time", "random", "os", "threading", "logging", "select", "selectors", "subprocess",
          "secrets", "datetime", "multiprocessing", "concurrent"}  # fmt: skip
"""Modules of the standard library that pure packages must not import: they do I/O, read clocks or return random numbers."""
KVCLUSTER_API = {
    "kvcluster", "kvcluster.client", "kvcluster.pb", "kvcluster.wire", "kvcluster.errors", "kvcluster.lazy",
    "kvcluster.kubeconfig", "kvcluster.process", "kvcluster.timing", "kvcluster.configuration", "kvcluster.encoding",
    "kvcluster.security", "kvcluster.terminal",
}  # fmt: skip
"""The modules of kvcluster that packages of apiserver may import, if their entries contain kvcluster."""


both = pytest.mark.parametrize("top", ["kvcluster", "apiserver"])


def _modules(top: str) -> Iterator[tuple[str, Path]]:
    """The package and the file of every module of kvcluster or apiserver. The package of the root module is ""."""
    for path in sorted((ROOT / top).rglob("*.py")):
        yield _package_of(top, path.relative_to(ROOT / top).with_suffix("").parts), path


def _package_of(top: str, parts: Sequence[str]) -> str:
    """The package of a module, such as "server/http" for ("server", "http", "pipeline"); "" for directories of packages."""
    packages = FLOORS[top]["packages"]
    found = [name for name in ("/".join(parts[:2]), parts[0]) if name in packages]
    return found[0] if found else "" if parts[-1] == "__init__" else parts[0]


def _imports(path: Path) -> Iterator[tuple[str, int]]:
    """The module name and the line of every import in a file."""
    for node in ast.walk(ast.parse(path.read_text(), str(path))):
        if isinstance(node, ast.Import):
            for alias in node.names:
                yield alias.name, node.lineno
        elif isinstance(node, ast.ImportFrom):
            assert node.level == 0, f"{path}:{node.lineno}: relative import"
            if node.module in ("kvcluster", "apiserver"):
                for alias in node.names:
                    yield f"{node.module}.{alias.name}", node.lineno
            else:
                yield node.module or "", node.lineno


def _entry(top: str, package: str) -> dict[str, Any]:
    return FLOORS[top]["packages"][package]


def _is_internal(name: str) -> bool:
    return name.partition(".")[0] in ("kvcluster", "apiserver")


def _find_problem(top: str, package: str, name: str) -> str | None:
    """Why a module of this package must not import the module `name`; None if it may."""
    if name == "kvcluster.__version__":  # a constant of the root, which is always loaded first
        return None
    leaves = FLOORS[top]["leaves"]
    parts = name.split(".")
    is_standard = parts[0] in sys.stdlib_module_names
    if package in ("", "__main__"):
        return None if _is_internal(name) or is_standard else f"the root module imports {name}"
    if package in leaves:
        is_leaf = parts[0] == top and len(parts) > 1 and parts[1] in leaves
        is_shared = top == "apiserver" and name in (
            "kvcluster.errors",
            "kvcluster.timing.clock",
            "kvcluster.configuration.settings",
        )
        return None if is_leaf or is_standard or is_shared else f"a leaf imports {name}"
    entry = _entry(top, package)
    if is_standard:
        return f"a pure package imports {name}" if entry.get("pure") and parts[0] in IMPURE else None
    if not _is_internal(name):
        return None if parts[0] in entry["outside"] else f"imports {name}, which its entry does not allow"
    if parts[0] != top:
        if top == "kvcluster":  # the plugin loads `apiserver` for the fixture `kube`
            return None if package == "pytest_plugin" else f"kvcluster imports {name}"
        if package in ("cluster", "cli", "pytest_plugin") or name in ("kvcluster.errors", "kvcluster.timing.clock"):
            return None
        if "kvcluster" not in entry["outside"]:
            return f"imports {name}, which its entry does not allow"
        is_public = ".".join(parts[:2]) in KVCLUSTER_API
        return None if is_public else f"imports {name}, which is not in KVCLUSTER_API"
    target = _package_of(top, parts[1:]) if len(parts) > 1 else ""
    if target == package:
        return None
    if target in leaves:
        return f"imports {name}, but must be usable on its own" if entry.get("no_leaves") else None
    if target in FLOORS[top]["packages"]:
        directory = target.partition("/")[0] + "/*"
        if target not in entry["may"] and (directory not in entry["may"] or target + "/*" == directory):
            return f"imports {name}, which its entry does not allow"
        target_entry = _entry(top, target)
        if target_entry["floor"] >= entry["floor"]:
            return f"imports {name}, which is not on a lower floor"
        module = ROOT.joinpath(*parts).with_suffix(".py")
        if len(parts) == target.count("/") + 3 and module.exists() and not target_entry.get("modules"):
            return f"imports {name}: import packages by their root"
        return None
    return (
        None if package in ("cli", "cluster", "embedded", "pytest_plugin") else f"imports {name} from the root module"
    )


@both
def test_packages_import_only_what_their_entries_allow(top: str):
    wrong = []
    for package, path in _modules(top):
        if package not in ("", "__main__", *FLOORS[top]["packages"], *FLOORS[top]["leaves"]):
            wrong.append(f"{path.relative_to(ROOT)}: the package {package} has no entry in floors.toml")
            continue
        for name, line in _imports(path):
            problem = _find_problem(top, package, name)
            if problem:
                wrong.append(f"{path.relative_to(ROOT)}:{line}: {problem}")
    assert not wrong, "\n".join(wrong)


@both
def test_every_entry_belongs_to_a_package(top: str):
    for package in FLOORS[top]["packages"]:
        assert (ROOT / top / package).is_dir() or (ROOT / top / f"{package}.py").exists(), f"{top}/{package}"


@both
def test_entries_allow_only_packages_of_lower_floors(top: str):
    for package, entry in FLOORS[top]["packages"].items():
        for other in entry["may"]:
            if other.endswith("/*"):
                continue  # each import is checked
            assert _entry(top, other)["floor"] < entry["floor"], f"{top}.{package} must not import {other}"


def _table_of(top: str) -> str:
    """The rows of the table in ARCHITECTURE.md that are about the packages of `top`."""
    rows = (ROOT / "ARCHITECTURE.md").read_text().split("| floor | packages |")[1].split("\n\n")[0]
    store, server = rows.split("| | **`apiserver/`", 1)
    return {"kvcluster": store, "apiserver": server}[top]


@both
def test_architecture_md_has_every_package_on_its_floor(top: str):
    table = _table_of(top)
    documented = {
        (name.strip("/"), int(floor))
        for floor, names in re.findall(r"^\| (\d+) \| ([^|]*) \|", table, re.MULTILINE)
        for name in re.findall(r"`([^`]+)`", names)
    }
    entries = {(package, entry["floor"]) for package, entry in FLOORS[top]["packages"].items()}
    assert documented == entries | {(leaf, 0) for leaf in FLOORS[top]["leaves"]}


LAZY_MODULES = {
    "apiserver/__init__.py", "apiserver/client/__init__.py", "apiserver/cluster/__init__.py", "apiserver/cluster/control.py",
    "apiserver/cluster/aio.py",
    "apiserver/controllers/__init__.py", "apiserver/nodes/kubelet/secure_port.py",
    "apiserver/nodes/runtimes/__init__.py", "apiserver/nodes/streaming/__init__.py",
    "apiserver/objects/kinds/__init__.py",
    "apiserver/pytest_plugin.py", "apiserver/server/__init__.py", "apiserver/server/assembly/__init__.py",
    "apiserver/server/assembly/server.py", "apiserver/server/http/__init__.py",
    "apiserver/server/subresources/kubelets.py", "apiserver/server/upstreams/connecting.py",
    "kvcluster/__init__.py", "kvcluster/pytest_plugin.py", "kvcluster/client/__init__.py", "kvcluster/cluster/__init__.py",
}  # fmt: skip
"""Modules that import others only when they need them, and therefore import their types for type checkers only."""


@both
def test_type_checking_does_not_hide_circular_imports(top: str):
    """Only lazy modules use TYPE_CHECKING."""
    found = {str(path.relative_to(ROOT)) for _, path in _modules(top) if "TYPE_CHECKING" in path.read_text()}
    assert found == {name for name in LAZY_MODULES if name.startswith(top)}


def test_no_modules_import_each_other():
    """Imports inside of functions count, too."""
    files = [path for top in ("kvcluster", "apiserver") for path in sorted((ROOT / top).rglob("*.py"))]
    names = {".".join(path.relative_to(ROOT).with_suffix("").parts).removesuffix(".__init__"): path for path in files}
    imports: dict[str, set[str]] = {name: set() for name in names}
    for name, path in names.items():
        for node in ast.walk(ast.parse(path.read_text())):
            if isinstance(node, ast.ImportFrom):
                found = {f"{node.module}.{alias.name}" for alias in node.names}
                imports[name] |= {each if each in names else node.module or "" for each in found} & names.keys() - {
                    name
                }
    TopologicalSorter(imports).prepare()  # raises CycleError with the modules


def _loops_over_sets(tree: ast.AST) -> Iterator[int]:
    """The lines with loops over sets, as far as the code shows that they are sets."""

    def is_set(node: ast.expr) -> bool:
        is_call = (
            isinstance(node, ast.Call) and isinstance(node.func, ast.Name) and node.func.id in ("set", "frozenset")
        )
        return is_call or isinstance(node, ast.Set | ast.SetComp) or (isinstance(node, ast.Name) and node.id in names)

    names = {
        target.id
        for node in ast.walk(tree)
        if isinstance(node, ast.Assign) and isinstance(node.value, ast.Set | ast.SetComp)
        for target in node.targets
        if isinstance(target, ast.Name)
    }
    for node in ast.walk(tree):
        if isinstance(node, ast.For) and is_set(node.iter):
            yield node.lineno
        elif isinstance(node, ast.ListComp | ast.GeneratorExp | ast.DictComp):
            yield from (node.lineno for generator in node.generators if is_set(generator.iter))


@both
def test_pure_packages_do_not_iterate_over_sets(top: str):
    """The order of a set of bytes depends on PYTHONHASHSEED, so the same inputs could give other outputs."""
    wrong = [
        f"{path.relative_to(ROOT)}:{line}"
        for package, path in _modules(top)
        if FLOORS[top]["packages"].get(package, {}).get("pure")
        for line in _loops_over_sets(ast.parse(path.read_text()))
    ]
    assert not wrong, "\n".join(wrong)
