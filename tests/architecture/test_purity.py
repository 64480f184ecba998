"""Pure packages are deterministic: they do no I/O, read no clock, use no random numbers and never iterate over a set."""

from __future__ import annotations

import ast
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

ROOT = Path(__file__).resolve().parents[2]

PURE = {
    "kvcluster/pb": {"google"},
    "kvcluster/wire": {"hpack"},
    "kvcluster/raft": set(),
    "kvcluster/mvcc": {"sortedcontainers"},
    "kvcluster/lease": {"sortedcontainers"},
    "kvcluster/bolt": set(),
    "kvcluster/auth": set(),
    "kvcluster/watch": {"sortedcontainers"},
    "kvcluster/apply": {"google"},
    "kvcluster/member": {"google"},
    "apiserver/objects/semantics": set(),
    "apiserver/scheduler/dra/devices": set(),
}
"""The pure packages, and the third-party packages that each may import."""
IMPURE = {"asyncio", "socket", "time", "random", "os", "threading", "logging", "select", "selectors", "subprocess",
          "secrets", "datetime", "multiprocessing", "concurrent"}  # fmt: skip
"""Modules of the standard library that do I/O, read clocks or return random numbers."""

DECIDING = [
    "kvcluster/peer/identity.py",
    "apiserver/explore/running/checkpoints.py",
    "apiserver/explore/running/durations.py",
    "apiserver/explore/running/experiment.py",
    "apiserver/explore/running/machine.py",
    "apiserver/explore/running/messages.py",
    "apiserver/explore/running/pods.py",
    "apiserver/explore/running/situation.py",
    "apiserver/explore/running/step_log.py",
    "apiserver/explore/running/trials.py",
    "apiserver/explore/running/verdicts.py",
    "apiserver/explore/running/waiting.py",
    "apiserver/explore/active_tolerances.py",
    "apiserver/explore/tolerances.py",
    "apiserver/load/client/claims.py",
    "apiserver/load/client/end_state.py",
    "apiserver/load/client/machine.py",
    "apiserver/load/client/reactions.py",
    "apiserver/load/client/report.py",
    "apiserver/load/client/results.py",
    "apiserver/load/client/samples.py",
    "apiserver/testing/operator/idleness.py",
    "apiserver/testing/operator/network_errors.py",
    "apiserver/testing/operator/placement.py",
    "apiserver/testing/processes/readiness.py",
    "apiserver/testing/operator/samples.py",
    "apiserver/testing/operator/waits.py",
    "apiserver/load/driver/contents.py",
    "kvcluster/bench/claims.py",
    "kvcluster/bench/doubts.py",
    "kvcluster/bench/durability.py",
    "kvcluster/bench/engine/checker.py",
    "kvcluster/bench/engine/history.py",
    "kvcluster/bench/engine/lists.py",
    "kvcluster/bench/report/gate.py",
    "kvcluster/bench/sweep/search.py",
    "kvcluster/bench/sweep/steps.py",
    "kvcluster/harness/claims.py",
    "kvcluster/bench/pacer.py",
]
"""The modules and packages that decide the verdicts of the test tools. To add one, add its path.

They get what has happened as values, so their tests need no process and take no time.
"""
IMPURE_MODULES = {
    *IMPURE,
    *("aiohttp", "io", "psutil", "shutil", "signal", "tempfile", "urllib.request", "uuid"),
    "apiserver.explore.cluster_copy",
    "apiserver.explore.running.driver",
    "apiserver.explore.running.injections",
    "apiserver.explore.running.scenario",
    "apiserver.load.client.copies",
    "apiserver.load.client.process",
    "apiserver.load.client.runner",
    "apiserver.load.client.watches",
    "apiserver.load.client.work_queue",
    "apiserver.testing.local_backend",
    "apiserver.testing.operator.observer",
    *(
        f"apiserver.testing.processes.{name}"
        for name in ("launcher", "output", "process", "process_pod", "supervision")
    ),
    "apiserver.testing.operator.operator_pod",
    "apiserver.testing.operator.supervisor",
    "kvcluster.harness.callers",
    "kvcluster.harness.failures",
    "kvcluster.harness.fake_files",
    "kvcluster.harness.faults",
    "kvcluster.harness.gaps",
    "kvcluster.harness.junit",
    "kvcluster.harness.reprs",
    "kvcluster.support.concurrency",
    "kvcluster.support.files",
    "kvcluster.support.process",
    "kvcluster.support.sockets",
    "kvcluster.support.timing",
    "kvcluster.virtual_time",
}
"""What a deciding module must not import. Each name includes its submodules."""
IMPURE_CALLS = {"input", "open", "print", "read_bytes", "read_text", "write_bytes", "write_text", "sleep", "monotonic",
                "monotonic_s", "perf_counter", "process_time", "thread_time", "time", "now", "now_s"}  # fmt: skip
"""The functions and methods that it must not call, wherever it may have got them from."""


def _parse(package: str) -> Iterator[tuple[str, ast.Module]]:
    paths = [ROOT / package] if package.endswith(".py") else sorted((ROOT / package).rglob("*.py"))
    assert paths
    return ((str(path.relative_to(ROOT)), ast.parse(path.read_text())) for path in paths)


def _imports(tree: ast.AST) -> Iterator[str]:
    for node in ast.walk(tree):
        if isinstance(node, ast.Import):
            yield from (alias.name for alias in node.names)
        elif isinstance(node, ast.ImportFrom):
            yield node.module or ""


@pytest.mark.parametrize("package", PURE)
def test_pure_packages_import_only_pure_modules(package: str):
    allowed = (sys.stdlib_module_names - IMPURE) | PURE[package] | {"kvcluster", "apiserver"}
    imports = [(path, name) for path, tree in _parse(package) for name in _imports(tree)]
    assert not [(path, name) for path, name in imports if name.partition(".")[0] not in allowed]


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


@pytest.mark.parametrize("package", PURE)
def test_pure_packages_do_not_iterate_over_sets(package: str):
    """The order of a set of bytes depends on PYTHONHASHSEED, so the same inputs could give other outputs."""
    assert not [f"{path}:{line}" for path, tree in _parse(package) for line in _loops_over_sets(tree)]


def _find_effects(tree: ast.AST) -> Iterator[str]:
    """Yields what may do I/O, wait or read a clock."""
    for node in ast.walk(tree):
        if isinstance(node, ast.AsyncFunctionDef):
            yield f"async def {node.name}"
        elif isinstance(node, ast.Call):
            name = ast.unparse(node.func).rpartition(".")[2]
            if name in IMPURE_CALLS:
                yield f"{name}()"
        elif isinstance(node, ast.Import | ast.ImportFrom):
            prefix = f"{node.module}." if isinstance(node, ast.ImportFrom) else ""
            for name in (prefix + alias.name for alias in node.names):
                if any(f"{name}.".startswith(f"{module}.") for module in IMPURE_MODULES):
                    yield f"import {name}"


@pytest.mark.parametrize("module", DECIDING)
def test_deciding_modules_do_no_io_and_read_no_clock(module: str):
    if not (ROOT / module).parent.is_dir():
        pytest.skip("does not apply: `make test-core` deleted this application")
    assert not [f"{path}: {effect}" for path, tree in _parse(module) for effect in _find_effects(tree)]


@pytest.mark.parametrize(
    "source",
    [
        "import time",
        "from kvcluster.support.timing import unpatched",
        "from apiserver.testing.operator import supervisor",
        "async def wait(): pass",
        "cluster.clock.monotonic_s()",
        "path.read_text()",
    ],
)
def test_each_kind_of_effect_is_noticed(source: str):
    assert list(_find_effects(ast.parse(source)))
