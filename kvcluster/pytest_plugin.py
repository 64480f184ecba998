"""A pytest plugin with the fixtures `kube` and `etcd`: a fake Kubernetes cluster and an etcd, reset for each test.

    def test_site(kube):
        kube.apply("site.yaml")
        kube.wait("deployment/blog", "Available")

    @pytest.mark.kube(nodes=3, time="manual")        # arguments of LocalCluster; pytestmark sets them for a module
    def test_eviction(kube): ...

Tests with equal arguments share a cluster, which is reset between them within milliseconds. It is replaced if a file
that the arguments name has changed. With pytest-xdist, each worker has its own clusters.

The report of a failed test shows the arguments, the unready objects with their reasons, the changes (first those of
objects that the test names) and the last requests. It hides this project's stack frames, unless pytest runs with
--full-trace.

pytest loads this module in every run of every project. It is therefore not in `apiserver`, a name that a project may
use for its own package, and it imports the clusters only for tests that use a fixture. It has no assertions:
PYTEST_DONT_REWRITE.
"""

from __future__ import annotations

import inspect
import os
from collections.abc import Callable, Generator, Iterator, Mapping
from contextlib import suppress
from functools import partial
from importlib import import_module
from types import TracebackType
from typing import TYPE_CHECKING, Any, NamedTuple

import pytest

__all__ = [
    "etcd",
    "etcd_arguments",
    "kube",
    "kube_arguments",
]


if TYPE_CHECKING:
    from apiserver import LocalCluster
    from kvcluster import Cluster

SEED = 1
"""The default seed. It is constant, so that a failure is reproducible."""
MAX_CLUSTERS = 4
"""The maximum number of running clusters. Starting another evicts the least recently used cluster."""
MAX_CHANGES = 28
"""The maximum number of history lines in a failure report, chosen so that the report fits on one screen."""
MAX_UNREADY = 5
"""The maximum number of unready objects in a failure report."""
MAX_REQUESTS = 8
"""The maximum number of requests in a failure report."""
MAX_KEYS = 100
"""The maximum number of etcd keys in a failure report."""
DETAILS = pytest.StashKey[dict[str, Callable[[str], str]]]()
"""The stash key for the functions that build the sections of a failure report, by title.

They receive the error message and the test's source, to find the objects that it names.
"""
OWN_PACKAGES = ("apiserver", "kvcluster")
HIDDEN_LIBRARIES = ("asyncio", "concurrent", "contextlib", "uvloop")
"""Packages whose frames are also hidden when this project has called them."""


class CachedCluster(NamedTuple):
    """A cluster, the key of its class and arguments, and the versions of the files that the arguments name."""

    cluster: Any
    key: object
    files: list[object]


class ClusterCache:
    """An LRU cache of running clusters; the most recently used is last."""

    def __init__(self) -> None:
        self._running: list[CachedCluster] = []

    def get(self, factory: Callable[..., Any], arguments: dict[str, Any]) -> Any:
        """Resets and returns the cluster with equal arguments, or starts a new one. `factory` is the cluster class."""
        files: list[object] = []
        key = _build_key((factory, sorted(arguments.items())), files)
        cluster = self._reuse(key, files)
        if cluster is None:
            while len(self._running) >= MAX_CLUSTERS:
                self._running.pop(0).cluster.stop()
            cluster = factory(**arguments)
            cluster.start()
        self._running.append(CachedCluster(cluster, key, files))
        return cluster

    def _reuse(self, key: object, files: list[object]) -> Any:
        """Removes the cluster with this key from the cache and resets it. Returns None if none is usable."""
        found = next((each for each in self._running if each.key == key), None)
        if found is None:
            return None
        self._running.remove(found)
        if found.files == files:
            with suppress(Exception):  # the previous test may have stopped or broken the cluster
                found.cluster.reset()
                return found.cluster
        found.cluster.stop()
        return None

    def stop(self) -> None:
        while self._running:
            self._running.pop().cluster.stop()


def _build_key(value: Any, files: list[object]) -> object:
    """Copies an argument for later comparison, and appends the version of each file that it names to `files`.

    A repr would not do: two classes from one factory have the same repr. Containers are copied, because a test may change them.
    """
    if isinstance(value, Mapping):
        return type(value), _build_key(list(value.items()), files)
    if isinstance(value, list | tuple | set):
        return type(value), [_build_key(each, files) for each in value]
    if isinstance(value, str | os.PathLike) and os.path.isfile(value):
        status = os.stat(value)
        files.append((status.st_ino, status.st_size, status.st_mtime_ns))
    return type(value), value


def _format_arguments(arguments: dict[str, Any]) -> str:
    return ", ".join(f"{name}={value!r}" for name, value in sorted(arguments.items()))


def _arguments(node: pytest.Item, fixture: str, defaults: dict[str, Any]) -> dict[str, Any]:
    """Merges the arguments from the markers of the function, its class and its module. The closest marker wins."""
    arguments = {"seed": SEED, **defaults}
    for marker in reversed(list(node.iter_markers(fixture))):
        if marker.args:
            raise pytest.UsageError(f"{node.nodeid}: the marker {fixture} takes named arguments only, such as seed=2")
        arguments |= marker.kwargs
    return arguments


@pytest.fixture(scope="session")
def _clusters() -> Iterator[ClusterCache]:
    clusters = ClusterCache()
    yield clusters
    clusters.stop()


@pytest.fixture(scope="session")
def kube_arguments() -> dict[str, Any]:
    """The default arguments of the `kube` fixture, for all tests.

    To change them, override this fixture in your conftest.py, for example to return `{"time": "auto"}`.

    Returns:
        Keyword arguments for `LocalCluster`. Markers take precedence over them.
    """
    return {}


@pytest.fixture(scope="session")
def etcd_arguments() -> dict[str, Any]:
    """The default arguments of the `etcd` fixture, for all tests.

    To change them, override this fixture in your conftest.py, for example to return `{"members": 3}`.

    Returns:
        Keyword arguments for `Cluster`. Markers take precedence over them.
    """
    return {}


def _load(package: str, name: str) -> Any:
    """Imports a class of this project. Fails the test if a package of the user's project shadows it."""
    module = import_module(package)
    if not hasattr(module, name):
        pytest.fail(
            f"this fixture needs the package {package} of kvcluster, but {module.__file__} hides it", pytrace=False
        )
    return getattr(module, name)


def _provide(
    request: pytest.FixtureRequest,
    factory: Callable[..., Any],
    defaults: dict[str, Any],
    describe: Callable[[Any, str], str],
) -> Any:
    name = str(request.fixturename)
    arguments = _arguments(request.node, name, defaults)
    cluster = request.getfixturevalue("_clusters").get(factory, arguments)
    request.node.stash.setdefault(DETAILS, {})[f"{name}: {_format_arguments(arguments)}"] = partial(describe, cluster)
    return cluster


@pytest.fixture
def kube(request: pytest.FixtureRequest, kube_arguments: dict[str, Any]) -> LocalCluster:
    """An empty fake Kubernetes cluster with one node, reset for each test.

    The marker `@pytest.mark.kube(nodes=3)` passes other arguments to `apiserver.LocalCluster`.
    `apiserver.pytest_plugin.mark_kube` is the same marker with type hints.

    Returns:
        A running `LocalCluster`.
    """
    return _provide(request, _load("apiserver", "LocalCluster"), kube_arguments, _describe_kube)


@pytest.fixture
def etcd(request: pytest.FixtureRequest, etcd_arguments: dict[str, Any]) -> Cluster:
    """An empty etcd with one member, reset for each test.

    The marker `@pytest.mark.etcd(members=3)` passes other arguments to `kvcluster.Cluster`.
    `apiserver.pytest_plugin.mark_etcd` is the same marker with type hints.

    Returns:
        A running `Cluster`.
    """
    return _provide(request, _load("kvcluster", "Cluster"), etcd_arguments, _describe_etcd)


def _describe_kube(kube: LocalCluster, context: str) -> str:
    changes = kube.history().about(context, MAX_CHANGES)
    requests = kube.requests.tail(MAX_REQUESTS)
    unready = "\n".join(f"  {line}" for line in kube.why().splitlines()[:MAX_UNREADY])
    return (
        (f"Not ready:\n{unready}\n" if unready else "")
        + f"Changes:\n{changes}"
        + (f"\nLast requests:\n{requests}" if "\n" in requests else "")
    )


def _describe_etcd(etcd: Cluster, context: str) -> str:
    return "Keys: " + (", ".join(etcd.keys()[:MAX_KEYS]) or "none")


def pytest_addoption(pluginmanager: pytest.PytestPluginManager) -> None:
    """Disables pytest's assertion rewriting for our packages. This is the first hook, and runs before any conftest.py.

    pytest registers all packages of a plugin's distribution for rewriting, by name. Rewriting ours takes four times as
    long as importing them, and a project's own package of the same name would be rewritten, too. No public API undoes
    the registration; if the private attribute disappears, the first test is only slower.
    """
    getattr(pluginmanager.rewrite_hook, "_must_rewrite", set()).difference_update(OWN_PACKAGES)


def pytest_configure(config: pytest.Config) -> None:
    config.addinivalue_line(
        "markers", "kube(**arguments): arguments of the fixture `kube`, such as nodes=3, time='manual'"
    )
    config.addinivalue_line("markers", "etcd(**arguments): arguments of the fixture `etcd`, such as members=3")


def _hide_frames(error: BaseException) -> None:
    """Removes the frames of this project, and of libraries that it has called, from the tracebacks of an error and its causes.

    Frames of the test's own callbacks remain. A cause whose whole traceback lies in this project is omitted.
    """
    seen: list[BaseException] = []  # guards against cycles of causes
    _hide_own_frames(error)
    while (cause := error.__cause__ or (None if error.__suppress_context__ else error.__context__)) is not None:
        if any(cause is each for each in seen):
            return
        if _hide_own_frames(cause):
            error.__cause__ = None
            return
        seen.append(cause)
        error = cause


def _hide_own_frames(error: BaseException) -> bool:
    """Hides the frames in one traceback. If that would hide all of them, leaves it unchanged and returns True."""
    kept: list[TracebackType] = []
    frame, is_hidden = error.__traceback__, False
    while frame is not None:
        package = str(frame.tb_frame.f_globals.get("__name__", "")).partition(".")[0]
        is_hidden = package in (*OWN_PACKAGES, __name__) or (is_hidden and package in HIDDEN_LIBRARIES)
        if not is_hidden:
            kept.append(frame)
        frame = frame.tb_next
    for each, next_frame in zip(kept, [*kept[1:], None], strict=False):
        each.tb_next = next_frame
    return not kept and error.__traceback__ is not None


def _error_and_source(item: pytest.Item, error: BaseException) -> str:
    """Returns the error message, followed by the source of the test."""
    try:
        source = inspect.getsource(item.obj)  # type: ignore[attr-defined]  # only functions can have our fixtures
    except (OSError, TypeError):
        source = ""
    return f"{error}\n{source}"


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(
    item: pytest.Item, call: pytest.CallInfo[None]
) -> Generator[None, pytest.TestReport, pytest.TestReport]:
    """Adds sections about its clusters to the report of a failed test."""
    details = item.stash.get(DETAILS, {})
    if details and call.excinfo is not None and not item.config.getoption("fulltrace", False):
        _hide_frames(call.excinfo.value)
    report = yield
    if details and report.when == "teardown":
        del item.stash[DETAILS]  # pytest keeps all items, which would keep their clusters in memory
    if details and report.when == "call" and report.failed and call.excinfo is not None:
        from kvcluster.terminal import sanitize  # noqa: PLC0415 - pytest starts faster without it

        context = _error_and_source(item, call.excinfo.value)
        for title, describe in details.items():
            try:
                report.sections.append((title, sanitize(describe(context))))
            except Exception as error:  # the test has stopped the cluster, for example
                report.sections.append((title, f"nothing is known: {error}"))
    return report
