"""Follows the tests and fixtures of one run of pytest, and tells the logic of `kube` and `kube_session` when to act.

A *wider* fixture is one whose scope is wider than a function. `getfixturevalue` can start `kube_session` in the middle of a test
or of such a fixture, so `PytestRun` must know what is running before any of our fixtures exists. Every run of pytest therefore
loads this module. It loads apiserver/testing/fixtures only when a test needs that package.

This module has no assertions: PYTEST_DONT_REWRITE.
"""

from __future__ import annotations

import os
import sys
from collections.abc import Generator, Iterator
from contextlib import ExitStack, contextmanager
from functools import partial
from importlib import import_module
from types import ModuleType
from typing import TYPE_CHECKING, Any

import pytest

from kvcluster.testing.pytest_internals import PytestInternals, module_of

if TYPE_CHECKING:
    from apiserver import KubeCluster
    from apiserver.testing.fixtures.session import SessionScopes
    from apiserver.testing.fixtures.session_users import SessionUsers
    from apiserver.testing.real import RunHooks

PLUGIN = "kvcluster.pytest_plugin"
"""The module that defines our fixtures."""
KUBECONFIG, CONTEXT, VERSION = "--kvcluster-kubeconfig", "--kvcluster-context", "--kvcluster-version"
ALLOW_NAMESPACE = "--kvcluster-allow-namespace"
OPTIONS = KUBECONFIG, CONTEXT, VERSION, ALLOW_NAMESPACE
"""The options have our name, because pytest fails if a project defines one of them too, as many do with --kubeconfig."""
project_dirs: list[str] = []
"""The root directory of each run of pytest that is in progress. A container of `run` must not change the files there."""


def check_real_files() -> None:
    """Raises RuntimeError while pyfakefs is active, before an import under it fails in some obscure way."""
    if "pyfakefs" in sys.modules:
        import_module("kvcluster.harness.fake_files").check_real_files()


def import_fixtures(module: str) -> ModuleType:
    """Imports a module of apiserver/testing/fixtures. Raises UsageError if the user's project shadows `apiserver`."""
    check_real_files()
    package = import_module("apiserver")
    if not hasattr(package, "LocalCluster"):
        raise pytest.UsageError(
            f"the fixture kube needs the package apiserver of kvcluster, but {package.__file__} hides it"
        )
    return import_module(f"apiserver.testing.fixtures.{module}")


class _TestEnv:
    """The default `kube.env()` of one test.

    Attributes:
        earlier: The environment variables from before the test.
        undo: Ends the default, after the teardown of the test's function fixtures.
        is_guarded: Whether `kube` or a fixture before it has begun to keep clients from the user's clusters.
    """

    def __init__(self) -> None:
        self.earlier = dict(os.environ)
        self.undo = ExitStack()
        self.is_guarded = False


class PytestRun:
    """The state of the plugin in one run of pytest. The hooks and fixtures of kvcluster/pytest_plugin.py call its methods.

    Attributes:
        real: The run on a real cluster, if an option selects one. Its kubeconfig is read once, so
            `kubectl config use-context` affects no run.
    """

    def __init__(self, config: pytest.Config) -> None:
        self.real: RunHooks | None = None
        self._config = config
        self._test: pytest.Item | None = None
        """The current test, from its first function fixture until its teardown."""
        self._marked_test: pytest.Item | None = None
        """The current test if it has the marker `own_clusters`, from before its wider fixtures until its teardown."""
        self._test_envs: dict[pytest.Item, _TestEnv] = {}
        self._wider_setups: list[tuple[Any, pytest.FixtureRequest, ExitStack]] = []
        """The wider fixtures whose setup is running. Each one has requested the next one from `getfixturevalue`."""
        self._wider_requests: dict[Any, pytest.FixtureRequest] = {}
        """The `request` of each wider fixture that has one. A factory can still use it in a later test."""
        self._scopes: SessionScopes | None = None
        """Restores the fake cluster of `kube_session`, while there is one."""
        self._users: SessionUsers | None = None
        """The cluster of `kube_session` and the wider fixtures that depend on it, while there is one."""
        project_dirs.append(str(config.rootpath))
        config.add_cleanup(partial(project_dirs.remove, str(config.rootpath)))
        if any(config.getoption(name) is not None for name in OPTIONS):
            self.real = import_fixtures("options").read_options(config)

    # -- reports --------------------------------------------------------------------------------------------------------

    def describe_cluster(self) -> list[str]:
        """Returns the lines for the header of pytest's report."""
        if self.real is not None:
            context = self.real.kubeconfig["current-context"]
            return [f"kube: the real cluster of the context {context}, run {self.real.run.id}"]
        version = self._config.getoption(VERSION)
        return [f"kube: a fake cluster of Kubernetes {version}"] if version else []

    def write_summary(self, reporter: pytest.TerminalReporter) -> None:
        """Says once which objects of the tests have no effect. unused_faults.py adds that to the reports."""
        limits: set[str] = set()
        for reports in reporter.stats.values():
            for report in reports:
                limits.update(getattr(report, "kvcluster_limits", ()))
        if limits:
            reporter.section("kube: objects without an effect")
        for limit in sorted(limits):
            reporter.write_line(limit)

    # -- the phases of a test -------------------------------------------------------------------------------------------

    def before_setup(self, test: pytest.Item) -> None:
        self._marked_test = test if test.get_closest_marker("own_clusters") else None

    def before_call(self, test: pytest.Item) -> None:
        self._follow_marker()
        self._begin_test(test)
        test_case: Any = getattr(test, "instance", None)
        if hasattr(test_case, "_has_verbose_reports"):  # a ClusterTestCase, which this module is too early to import
            test_case._has_verbose_reports = import_module("kvcluster.testing.reports").is_verbose(self._config)

    def before_teardown(self) -> None:
        self._test = self._marked_test = None

    def _begin_test(self, test: pytest.Item) -> None:
        """Runs before the first function fixture of a test, or else before the test itself."""
        if self._test is test:
            return
        self._test = test
        if not {"kube", "kube_session", "request"}.isdisjoint(getattr(test, "fixturenames", ())):
            self._prepare_env(test)
        users, request = self._users, PytestInternals.find_request(test)
        if users is None or request is None:
            return
        uses_session = "kube_session" in request.fixturenames or users.includes(request, *request.fixturenames)
        if uses_session:
            _request_session(test)
        if self._scopes is not None:
            self._scopes.begin_test(test, request)
        if uses_session:
            self.redirect_test(test, users.cluster)
        if "request" in request.fixturenames:
            users.follow(request, self._on_session_requested)

    # -- the setup and the teardown of fixtures -------------------------------------------------------------------------

    def wrap_setup(self, fixturedef: Any, request: pytest.FixtureRequest) -> Generator[None, Any]:
        """Surrounds the setup of any fixture. It is a hook wrapper, so its `yield` returns the outcome of the setup."""
        self._follow_marker()
        if self._users is not None and "request" in fixturedef.argnames:
            self._users.follow(request, self._on_session_requested)
        if request.scope == "function":
            yield from self._wrap_function_setup(fixturedef, request)
        else:
            yield from self._wrap_wider_setup(fixturedef, request)

    def _wrap_function_setup(self, fixturedef: Any, request: pytest.FixtureRequest) -> Generator[None, Any]:
        users = self._users
        self._begin_test(request.node)
        self._guard_early_fixture(fixturedef, request.node)
        if users is not None and users.includes(request, *fixturedef.argnames):  # the test may have got it by name
            self._on_session_requested()
        yield
        self._register_checks()

    def _wrap_wider_setup(self, fixturedef: Any, request: pytest.FixtureRequest) -> Generator[None, Any]:
        scopes, users = self._scopes, self._users  # the setup may start `kube_session`, which sets both
        if "request" in fixturedef.argnames:
            self._wider_requests[fixturedef] = request
        lost: list[str] = []
        with ExitStack() as setup:
            if scopes is not None:
                lost = setup.enter_context(scopes.keeping_changes())
            if self._marked_test is not None:
                setup.enter_context(import_fixtures("default_env").running_wider_fixture(request, self._marked_test))
            if users is not None and users.includes(request, *fixturedef.argnames):
                users.add(fixturedef, request, setup)
            self._wider_setups.append((fixturedef, request, setup))
            setup.callback(self._wider_setups.pop)
            outcome = yield
        self._register_checks()

        if self._test is not None and scopes is None and self._scopes is not None:
            self._scopes.begin_test(self._test, request)
        # The requests that have started the cluster were not yet followed.
        if users is None:
            self._add_session_users()
        if lost and self._test is not None:
            # Its changes are undone with those of the test, so the next test that needs the fixture must set it up again.
            self._test.addfinalizer(partial(PytestInternals.tear_down, fixturedef, request))
            if outcome.exception is None:
                outcome.force_exception(import_fixtures("session").reject_late_fixture(fixturedef.argname, lost))

    def after_teardown(self, fixturedef: Any, request: pytest.FixtureRequest) -> None:
        """Forgets a fixture that was torn down."""
        if request.scope == "function":
            return
        self._wider_requests.pop(fixturedef, None)
        if self._users is not None:
            self._users.discard(fixturedef)
        if self._scopes is not None:
            self._scopes.on_wider_fixture()

    def _register_checks(self) -> None:
        """Registers the checks at the end of a test, if a fixture may have started a cluster.

        It is called after each fixture, because a hook that is registered during the test's call would miss that call.
        """
        if "kvcluster.harness.faults.checks" in sys.modules:
            import_module("kvcluster.testing.unused_faults").register(self._config)

    # -- `kube_session` -------------------------------------------------------------------------------------------------

    @contextmanager
    def sharing(self, cluster: KubeCluster, scopes: SessionScopes | None) -> Iterator[None]:
        """Surrounds the life of the cluster of `kube_session`. The setup of that fixture enters the block."""
        fixturedef, _, _ = self._wider_setups[-1]
        users = import_fixtures("session_users").SessionUsers(cluster, fixturedef)
        self._scopes, self._users = scopes, users
        for earlier in self._wider_requests.values():
            users.follow(earlier, self._on_session_requested)
        if self._test is not None:
            self.redirect_test(self._test, cluster)  # first, so that the end of this test applies the next default anew
        with import_fixtures("default_env").redirecting_session(self._config, cluster):
            yield
        self._scopes = self._users = None

    def _on_session_requested(self) -> None:
        """Called when `getfixturevalue` returns `kube_session`, or a wider fixture that depends on it."""
        if self._test is not None:
            _request_session(self._test)
        self._add_session_users()

    def _add_session_users(self) -> None:
        """Applies `kube.env()` to the test and the wider fixtures that are running, because they have got `kube_session`."""
        if self._users is None:
            return
        if self._test is not None:
            self.redirect_test(self._test, self._users.cluster)
        for fixturedef, request, setup in self._wider_setups:
            self._users.add(fixturedef, request, setup)

    # -- the default `kube.env()` ---------------------------------------------------------------------------------------

    def redirect_test(self, test: pytest.Item, cluster: KubeCluster) -> None:
        """Points clients at a cluster until the function fixtures of a test are torn down."""
        env = self._prepare_env(test)
        import_fixtures("default_env").redirect_test(test, cluster, env.earlier, env.undo)

    def _prepare_env(self, test: pytest.Item) -> _TestEnv:
        """The first call for a test precedes its function fixtures, so the default ends after their teardown."""
        if test not in self._test_envs:
            env = self._test_envs[test] = _TestEnv()
            env.undo.callback(self._test_envs.pop, test)  # a plugin may run the test again
            test.addfinalizer(env.undo.close)
        return self._test_envs[test]

    def _follow_marker(self) -> None:
        """If the current test has the marker `own_clusters`, gives it those clusters."""
        if self._marked_test is not None:
            import_fixtures("default_env").pause_for_test(self._marked_test)

    def _guard_early_fixture(self, fixturedef: Any, test: Any) -> None:
        """Keeps the function fixtures that precede `kube` from the user's clusters. Those of pytest have no clients."""
        if PytestInternals.is_builtin(fixturedef) or not _has_our_kube(test):
            return
        env = self._prepare_env(test)
        if env.is_guarded:
            return
        env.is_guarded = True
        is_ours = fixturedef.argname == "kube" and module_of(fixturedef) == PLUGIN
        if not is_ours and "kube_session" not in test.fixturenames:
            real_kubeconfig = None if self.real is None else self.real.kubeconfig
            env.undo.enter_context(import_fixtures("default_env").guarding_early_fixtures(real_kubeconfig, env.earlier))
            # The fixture may start pyfakefs, which unloads the modules that are imported while it is active.
            self._register_checks()


def _request_session(test: pytest.Item) -> None:
    """Tells pytest that a test depends on `kube_session`, so that `kube` is that cluster, and the test's changes are undone."""
    request = PytestInternals.find_request(test)
    if request is not None and "kube_session" not in request.fixturenames:
        request.getfixturevalue("kube_session")


def _has_our_kube(test: pytest.Item) -> bool:
    """Returns whether a test depends on our fixture `kube`. Another fixture of that name may replace it, or wrap it."""
    for fixturedef in reversed(PytestInternals.list_fixturedefs(test, "kube")):
        if "kube" not in fixturedef.argnames:
            return module_of(fixturedef) == PLUGIN
    return False
