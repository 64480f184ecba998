"""A pytest plugin with the fixtures `kube` and `etcd`: a fake Kubernetes cluster and an etcd, reset for each test.

    def test_site(kube):
        kube.apply("site.yaml")
        kube.wait("deployment/blog", "Available")

    @pytest.mark.kube(nodes=3, time="manual")        # arguments of LocalCluster; pytestmark sets them for a module
    def test_eviction(kube): ...

Tests with equal arguments share a cluster, which is reset between them within milliseconds. It is replaced if a file
that the arguments name has changed. With pytest-xdist, each worker has its own clusters.

`pytest --kube-version 1.34` selects the version of the fake cluster. `pytest --kubeconfig FILE` or `--kube-context NAME`
runs the tests on a real cluster instead, each in a namespace of its own (docs/real-cluster.md).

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
import warnings
from collections.abc import Callable, Generator, Iterator, Mapping
from contextlib import suppress
from functools import partial
from importlib import import_module
from itertools import pairwise
from types import TracebackType
from typing import TYPE_CHECKING, Any, NamedTuple

import pytest

__all__ = [
    "etcd",
    "etcd_arguments",
    "kube",
    "kube_arguments",
    "kube_session",
]


if TYPE_CHECKING:
    from apiserver import LocalCluster
    from apiserver.cluster.real import RealSession
    from kvcluster import Cluster
    from kvcluster.kubeconfig import ContextDocument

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
REAL_KUBECONFIG: pytest.StashKey[ContextDocument] = pytest.StashKey()
"""The stash key for the kubeconfig of the real cluster. It is read once, so `kubectl config use-context` affects no run."""
TAKEN_OPTIONS = pytest.StashKey[list[str]]()
"""The stash key for our short options that are on the command line but defined by another plugin or a conftest.py."""
RESTART_ARGUMENTS = pytest.StashKey[list[str]]()
"""The stash key for the command line with which pytest must restart."""
OPTIONS = {
    "--kubeconfig": "--kvcluster-kubeconfig",
    "--kube-context": "--kvcluster-context",
    "--kube-version": "--kvcluster-version",
}
"""Maps the short name of each option to the name that is registered with pytest, and that no other plugin has."""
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
    if isinstance(value, str | os.PathLike):
        files += [(each.st_ino, each.st_size, each.st_mtime_ns) for each in _stat_files(value)]
    return type(value), value


def _stat_files(path: str | os.PathLike[str]) -> list[os.stat_result]:
    """Returns the status of a file, or of the files directly in a directory; nothing if the path names neither."""
    if os.path.isdir(path):
        return [each.stat() for each in os.scandir(path) if each.is_file()]
    return [os.stat(path)] if os.path.isfile(path) else []


def _format_arguments(arguments: dict[str, Any]) -> str:
    return ", ".join(f"{name}={value!r}" for name, value in sorted(arguments.items()))


def _read_markers(node: pytest.Item, fixture: str) -> dict[str, Any]:
    """Merges the arguments from the markers of the function, its class and its module. The closest marker wins."""
    arguments: dict[str, Any] = {}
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
def _real_session(pytestconfig: pytest.Config) -> Iterator[RealSession | None]:
    """The session on a real cluster, or None if no option selects one."""
    if REAL_KUBECONFIG not in pytestconfig.stash:
        yield None
        return
    with import_module("apiserver.cluster.real").RealSession(pytestconfig.stash[REAL_KUBECONFIG], pytest.skip) as real:
        expected = pytestconfig.option.kvcluster_version
        if expected and expected != (version := real.cluster.version()):
            pytest.fail(f"--kube-version is {expected}, but the real cluster has {version}", pytrace=False)
        yield real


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


def _import_class(package: str, name: str) -> Any:
    """Imports a class of this project. Fails the test if a package of the user's project shadows it."""
    module = import_module(package)
    if not hasattr(module, name):
        pytest.fail(
            f"this fixture needs the package {package} of kvcluster, but {module.__file__} hides it", pytrace=False
        )
    return getattr(module, name)


def _add_report_section(
    request: pytest.FixtureRequest, arguments: dict[str, Any], describe: Callable[[str], str]
) -> None:
    request.node.stash.setdefault(DETAILS, {})[f"{request.fixturename}: {_format_arguments(arguments)}"] = describe


def _build_kube_defaults(config: pytest.Config, kube_arguments: dict[str, Any]) -> dict[str, Any]:
    """Returns the arguments of a test without markers. Warns if an option that seems to be ours has no effect."""
    for name in config.stash.get(TAKEN_OPTIONS, ()):
        if config.getoption(OPTIONS[name]) is None:
            message = (
                f"the fixture kube ignores {name}, which another plugin or conftest.py defines; use {OPTIONS[name]}"
            )
            warnings.warn(pytest.PytestWarning(message), stacklevel=1)
    version = config.option.kvcluster_version
    return {"seed": SEED, **kube_arguments, **({"version": version} if version else {})}


@pytest.fixture(scope="session")
def kube_session(request: pytest.FixtureRequest, kube_arguments: dict[str, Any]) -> Iterator[LocalCluster]:
    """The cluster for fixtures with a wider scope than one test, such as one that starts your operator.

    In a test that depends on it, `kube` is the same cluster, unless a marker changes its arguments. The test's changes are
    rolled back afterwards; those of wider-scoped fixtures persist. On a real cluster, it has its own namespace.

    Yields:
        A running `LocalCluster`.
    """
    factory = _import_class("apiserver", "LocalCluster")
    arguments = _build_kube_defaults(request.config, kube_arguments)
    if real := request.getfixturevalue("_real_session"):
        real.apply(real.cluster, arguments)
        yield real.cluster
    else:
        with factory(**arguments) as cluster:
            yield cluster


@pytest.fixture
def kube(request: pytest.FixtureRequest, kube_arguments: dict[str, Any]) -> Iterator[LocalCluster]:
    """An empty fake Kubernetes cluster with one node, reset for each test.

    The marker `@pytest.mark.kube(nodes=3)` passes other arguments to `apiserver.LocalCluster`.
    `apiserver.pytest_plugin.mark_kube` is the same marker with type hints.

    With `pytest --kubeconfig FILE`, it is a new namespace of that real cluster, and has the same methods.

    Yields:
        A running `LocalCluster`.
    """
    factory = _import_class("apiserver", "LocalCluster")
    defaults, marked = _build_kube_defaults(request.config, kube_arguments), _read_markers(request.node, "kube")
    arguments = defaults | marked
    if real := request.getfixturevalue("_real_session"):
        real.check_marker(marked)
        with real.open_test(arguments) as cluster:
            _add_report_section(request, {"namespace": cluster.namespace}, partial(_describe_unready, cluster))
            yield cluster
    elif "kube_session" in request.fixturenames and arguments == defaults:
        cluster = request.getfixturevalue("kube_session")
        cluster.set_baseline()
        _add_report_section(request, arguments, partial(_describe_kube, cluster))
        yield cluster
        cluster.reset()
    else:
        cluster = request.getfixturevalue("_clusters").get(factory, arguments)
        _add_report_section(request, arguments, partial(_describe_kube, cluster))
        yield cluster


@pytest.fixture
def etcd(request: pytest.FixtureRequest, etcd_arguments: dict[str, Any]) -> Cluster:
    """An empty etcd with one member, reset for each test.

    The marker `@pytest.mark.etcd(members=3)` passes other arguments to `kvcluster.Cluster`.
    `apiserver.pytest_plugin.mark_etcd` is the same marker with type hints.

    Returns:
        A running `Cluster`.
    """
    arguments = {"seed": SEED, **etcd_arguments, **_read_markers(request.node, "etcd")}
    cluster: Cluster = request.getfixturevalue("_clusters").get(_import_class("kvcluster", "Cluster"), arguments)
    _add_report_section(request, arguments, partial(_describe_etcd, cluster))
    return cluster


def _describe_unready(kube: LocalCluster, context: str) -> str:
    unready = "\n".join(f"  {line}" for line in kube.why().splitlines()[:MAX_UNREADY])
    return f"Not ready:\n{unready}\n" if unready else ""


def _describe_kube(kube: LocalCluster, context: str) -> str:
    changes = kube.history().about(context, MAX_CHANGES)
    requests = kube.requests.tail(MAX_REQUESTS)
    return (
        _describe_unready(kube, context)
        + f"Changes:\n{changes}"
        + (f"\nLast requests:\n{requests}" if "\n" in requests else "")
    )


def _describe_etcd(etcd: Cluster, context: str) -> str:
    return "Keys: " + (", ".join(etcd.keys()[:MAX_KEYS]) or "none")


def pytest_addoption(parser: pytest.Parser, pluginmanager: pytest.PytestPluginManager) -> None:
    group = parser.getgroup("kvcluster", "the fixture kube")
    for name, metavar, description in (
        ("--kubeconfig", "FILE", "Run the tests on the real cluster of this file, each in a namespace of its own."),
        ("--kube-context", "NAME", "Run them on the real cluster of this context; by default, of your own kubeconfig."),
        ("--kube-version", "VERSION", "The Kubernetes version of the fake cluster, such as 1.34."),
    ):
        group.addoption(OPTIONS[name], metavar=metavar, help=f"Or {name}. {description}")
    _disable_rewriting(pluginmanager)


def _disable_rewriting(pluginmanager: pytest.PytestPluginManager) -> None:
    """Disables pytest's assertion rewriting for our packages. It must run before any conftest.py.

    pytest registers all packages of a plugin's distribution for rewriting, by name. Rewriting ours takes four times as
    long as importing them, and a project's own package of the same name would be rewritten, too. No public API undoes
    the registration; if the private attribute disappears, the first test is only slower.
    """
    getattr(pluginmanager.rewrite_hook, "_must_rewrite", set()).difference_update(OWN_PACKAGES)


@pytest.hookimpl(wrapper=True)
def pytest_load_initial_conftests(
    early_config: pytest.Config, parser: pytest.Parser, args: list[str]
) -> Iterator[None]:
    """Replaces the short names of our options in the command line, unless another plugin or a conftest.py defines them.

    They are not registered, because pytest would crash in every project that has its own --kubeconfig. That option must
    not send the `kube` fixture to a real cluster either.
    """
    restart = _join_kubeconfig(list(early_config.invocation_params.args))
    if restart and OPTIONS["--kubeconfig"] in _expand_short_names(args, parser):  # this run then loads and does nothing
        early_config.stash[RESTART_ARGUMENTS] = restart
        args.clear()
        early_config.known_args_namespace = parser.parse_known_args(["--noconftest", "--capture=no"])
    given = _find_short_names(args)
    if given:  # otherwise pytest mistakes a value for a test path, and looks for conftest.py there
        early_config.known_args_namespace.file_or_dir = parser.parse_known_args(
            _expand_short_names(args, parser)
        ).file_or_dir
    yield
    if given:
        args[:] = _expand_short_names(args, parser)
        early_config.stash[TAKEN_OPTIONS] = _find_short_names(args)


@pytest.hookimpl(tryfirst=True)
def pytest_cmdline_main(config: pytest.Config) -> int | None:
    """Restarts pytest for `--kubeconfig FILE`, with `--kubeconfig=FILE`.

    pytest looks for its settings before it loads plugins, and mistakes FILE for a test path. It would thus ignore the
    project's settings, including those that deselect tests.
    """
    if RESTART_ARGUMENTS not in config.stash:
        return None
    return pytest.main(config.stash[RESTART_ARGUMENTS], config.invocation_params.plugins)


def _join_kubeconfig(command_line: list[str]) -> list[str] | None:
    """Returns the command line with `--kubeconfig=FILE` if it has these as two arguments; otherwise None."""
    names = ("--kubeconfig", OPTIONS["--kubeconfig"])
    for index, (name, file) in enumerate(pairwise(command_line)):
        if name in names and os.path.isfile(file):
            return [*command_line[:index], f"{name}={file}", *command_line[index + 2 :]]
    return None


def _find_short_names(args: list[str]) -> list[str]:
    return [name for name in OPTIONS if any(each.partition("=")[0] == name for each in args)]


def _expand_short_names(args: list[str], parser: pytest.Parser) -> list[str]:
    """Returns the command line with the registered names in place of the short names that the parser does not know."""
    unknown = parser.parse_known_and_unknown_args(args)[1]
    renamed = []
    for each in args:
        name, equals, value = each.partition("=")
        renamed.append(OPTIONS[name] + equals + value if name in OPTIONS and each in unknown else each)
    return renamed


def _read_options(config: pytest.Config) -> None:
    """Checks our options, and reads the kubeconfig of the real cluster. Raises UsageError."""
    file, context, version = values = [config.getoption(name) for name in OPTIONS.values()]
    for name, value in zip(OPTIONS, values, strict=True):
        if value == "":  # for example, an unset shell variable
            raise pytest.UsageError(f"{name} is empty")
    if file or context:
        from kvcluster.kubeconfig import KubeconfigError, extract_context, find_context  # noqa: PLC0415 - rarely needed

        try:
            path = config.invocation_params.dir / os.path.expanduser(file) if file else find_context(context)
            config.stash[REAL_KUBECONFIG] = extract_context(path, context or "")
        except KubeconfigError as error:
            raise pytest.UsageError(str(error)) from None
    elif version and version not in (served := import_module("apiserver.features").RELEASES):
        raise pytest.UsageError(f"--kube-version: {version!r} is not served; choose one of {', '.join(served)}")


def pytest_report_header(config: pytest.Config) -> list[str]:
    if REAL_KUBECONFIG in config.stash:
        return [f"kube: the real cluster of the context {config.stash[REAL_KUBECONFIG]['current-context']}"]
    version = config.option.kvcluster_version
    return [f"kube: a fake cluster of Kubernetes {version}"] if version else []


def pytest_configure(config: pytest.Config) -> None:
    _read_options(config)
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
