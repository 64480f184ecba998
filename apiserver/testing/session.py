"""The cluster of `kube_session`, which is restored after each test that depends on it.

A *wider* fixture is one whose scope is wider than a function, such as a session fixture that installs an operator. The
changes of wider fixtures stay in the cluster. The changes of a test and of its function fixtures are undone:

    wider fixtures ─▶ begin_test ─▶ function fixtures ─▶ test ─▶ their teardown ─▶ restore ─▶ teardown of wider fixtures

The hooks of kvcluster/pytest_plugin.py tell the scopes apart, so the order of a test's arguments does not matter.
"""

from __future__ import annotations

import inspect
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from functools import partial
from http import HTTPStatus
from itertools import count
from typing import Any

import pytest

from apiserver.cluster.snapshots import ClusterSnapshot
from apiserver.server.fault_injection.request_log import LoggedRequest
from apiserver.server.http import is_builtin_component
from apiserver.testing.access import arguments_of, backend_of, thread_of
from apiserver.testing.env_blocks import EnvBlock, end_env_blocks
from apiserver.testing.local import LocalCluster
from apiserver.testing.local_backend import LocalBackend
from apiserver.testing.local_backend.commands import TEST_AGENT
from kvcluster.support.wording import join_first
from kvcluster.testing.fixture import read_markers
from kvcluster.testing.unused_faults import check_faults_of

FIXTURE = "kube_session"
MAX_NAMED = 5
"""The objects that an error message lists. Further ones are counted."""
_BACKGROUND_RESOURCES = ("events", "leases")
"""A client that runs beside a fixture writes these at any time, for example for its leader election."""


def check_arguments(cluster: LocalCluster, wanted: Mapping[str, Any]) -> None:
    """Fails the test if it asks for arguments of LocalCluster that the session's cluster does not have."""
    actual = arguments_of(cluster)
    for name, value in wanted.items():
        if name in actual:
            is_same = value == actual[name]
        else:
            parameter = inspect.signature(LocalBackend).parameters.get(name)
            is_same = parameter is not None and value == parameter.default
        if not is_same:
            pytest.fail(
                f"this test depends on {FIXTURE}, whose cluster is shared and cannot have another value of `{name}` for "
                f"one test. Remove `{name}` from the marker, and set it for all tests in the fixture kube_arguments. To add "
                "objects for one test, call kube.apply or kube.install",
                pytrace=False,
            )


class SessionScopes:
    """Saves and restores a cluster as pytest enters and leaves the scope of a test. A test may stop the cluster."""

    def __init__(self, cluster: LocalCluster) -> None:
        self._kube = cluster
        self._thread = thread_of(cluster)
        self._cluster = backend_of(cluster)
        self._environment = cluster.aio._environment
        self._before_test: ClusterSnapshot | None = None
        """The state to restore after the running test; None between tests."""
        self._restored: ClusterSnapshot | None = None
        """The state that was restored after the last test; None if a wider fixture has run since."""
        self._uid_series = count(1)
        self._periods_began_s = 0.0
        """The monotonic time of the virtual clock at the start or the last restore, from which heartbeats and resyncs count."""
        self._wider_env_blocks: set[EnvBlock] = set()
        """The calls of `env()` without a block that wider fixtures have made. They outlast the running test."""
        self._wider_expected_errors: tuple[type[Exception], ...] = ()
        """The errors that wider fixtures have declared as expected. They outlast the running test too."""

    def begin_test(self, test: pytest.Item, request: pytest.FixtureRequest) -> None:
        """Saves the state, before the first function fixture or the test runs.

        Args:
            test: The test that begins.
            request: The request of the test or of one of its fixtures.
        """
        declared = getattr(test, "fixturenames", ())
        uses_cluster = FIXTURE in request.fixturenames

        # A test that has the fixture `request` may still get the cluster later, from `getfixturevalue`.
        may_use_cluster = uses_cluster or "request" in declared
        if not self._thread.is_running or not may_use_cluster:
            return
        if self._before_test is None:
            # pytest runs finalizers in reverse order. This is the first one, so it runs after those of all fixtures.
            test.addfinalizer(partial(self._end_test, request))
            check_faults_of(test, self._kube)
            self._wider_env_blocks = set(self._environment.list_unentered_blocks())
            self._wider_expected_errors = self._kube._checks.callback_bugs.expected

        # The faults that exist now are those of wider fixtures. A test does not fail if it never hits one of them.
        self._kube._checks.waive_faults()

        # If nothing but the last restore has happened, the baseline is kept. Saving it again would make a late write of
        # the previous test permanent, for example one by its operator.
        if self._restored is None or self._restored is not self._cluster.snapshots.baseline:
            self._thread.run(self._cluster.snapshots.set_baseline)
            if self._before_test is None and uses_cluster and self._have_periods_shifted():
                self._restore_before(test)
        self._before_test = self._cluster.snapshots.baseline

        # The fixture `kube` checks its arguments, but a test may have a marker and use only the session's cluster.
        if FIXTURE in declared and "kube" not in declared:
            check_arguments(self._kube, read_markers(test, "kube"))

    def _have_periods_shifted(self) -> bool:
        """Returns whether a manual clock has moved since the start or the last restore.

        A restore starts periods anew, such as those of heartbeats. A test must pass the same deadlines whether or not it is the
        first one, so the first one then needs a restore too. Otherwise that would only restart operators and break watches.
        """
        clock = self._cluster.time.virtual_clock
        return clock is not None and clock.mode == "manual" and clock.monotonic_s() > self._periods_began_s

    def _restore_before(self, test: pytest.Item) -> None:
        """Restores the baseline. A failure, such as the exit of an operator, is an error of the test's teardown.

        This runs in the hook `pytest_fixture_setup`. After an exception there, pytest could never set that fixture up again.
        """
        try:
            self._restore(self._cluster.snapshots.baseline)
        except Exception as error:
            error.add_note(f"This happened when {FIXTURE} restored its cluster before the test.")
            test.addfinalizer(partial(_raise, error))

    def _end_test(self, request: pytest.FixtureRequest) -> None:
        """Restores the state that `begin_test` has saved, if the test has used the cluster."""
        before_test = self._before_test
        self._before_test = None
        if not self._thread.is_running:
            return
        end_env_blocks(set(self._environment.list_unentered_blocks()) - self._wider_env_blocks)
        # Unlike the test, the request also knows the fixtures that `getfixturevalue` has added.
        if FIXTURE not in request.fixturenames:
            return
        self._restore(before_test)
        # The next test must not be warned of this one's pods.
        self._thread.run(self._cluster.reports.take_new_assumptions)
        self._kube._checks.check_simulation()  # nor be blamed for a request in this one's teardown
        bugs = self._kube._checks.callback_bugs
        try:
            bugs.check()
        finally:
            bugs.expected = self._wider_expected_errors

    def _restore(self, state: ClusterSnapshot | None) -> None:
        """Restores the state from before a test, and makes it the baseline."""
        assert state is not None
        # An operator of a wider fixture outlives the test. If the next test's objects got the same UIDs again, the
        # operator would mistake them for objects that it already knows.
        server = state.server._replace(uid_series=next(self._uid_series))
        self._restored = state._replace(server=server)
        self._cluster.snapshots.baseline = self._restored  # the test may have set another baseline
        clock = self._cluster.time.virtual_clock
        began_s = 0.0 if clock is None else clock.monotonic_s()
        self._thread.run(self._cluster.snapshots.reset)
        self._periods_began_s = began_s

    def on_wider_fixture(self) -> None:
        """Makes the next test save the state anew, because a wider fixture was set up or torn down."""
        self._restored = None

    @contextmanager
    def keeping_changes(self) -> Iterator[list[str]]:
        """Surrounds the setup of a wider fixture, which `getfixturevalue` may start in the middle of a test.

        Yields:
            A list that afterward names the objects that both the test and the fixture have changed. If there are any, none
            of the fixture's changes is kept, and the caller must reject the fixture.
        """
        self.on_wider_fixture()
        lost: list[str] = []
        before_test = self._before_test  # a fixture that this one requests replaces the attribute
        if before_test is None or not self._thread.is_running:
            yield lost
            return

        # The controllers must first react to the test's own writes. Otherwise their reactions would count as changes of
        # the fixture, and would outlive the test.
        self._thread.run(self._cluster.time.settle_briefly)
        before_setup = self._thread.run(self._cluster.snapshots.save)
        ledger = self._cluster.ledger
        rules_of_test = self._thread.run(set, ledger.unchecked)
        earlier_env_blocks = set(self._environment.list_unentered_blocks())
        with self._recording_writes() as writes:
            yield lost
        after_setup = self._thread.run(self._cluster.snapshots.save)
        lost += self._thread.run(self._find_lost_writes, writes, before_test, before_setup, after_setup)
        if lost:
            return
        self._wider_env_blocks |= set(self._environment.list_unentered_blocks()) - earlier_env_blocks
        self._thread.run(ledger.waive, except_for=rules_of_test)  # the test need not hit the fixture's faults

        # If the test has set a baseline of its own, that baseline stays until the test ends.
        is_baseline = self._cluster.snapshots.baseline is self._before_test
        self._before_test = add_changes(before_test, before_setup, after_setup)
        if is_baseline:
            self._cluster.snapshots.baseline = self._before_test

    @contextmanager
    def _recording_writes(self) -> Iterator[list[LoggedRequest]]:
        """Yields the writes of a fixture. Components and operators only react, and react again after a restore."""
        injector = self._thread.run(lambda: self._cluster.fault_injector)
        writes: list[LoggedRequest] = []

        def record(request: LoggedRequest) -> None:
            if request.method == "GET" or "dryRun" in request.query or request.resource in _BACKGROUND_RESOURCES:
                return
            is_component = is_builtin_component(request.user_agent) and request.user_agent != TEST_AGENT
            is_operator = request.process.startswith(tuple(injector.operator_prefixes))
            # A fixture may ignore that an object exists already, and then relies on the test's object.
            is_existing = request.verb == "create" and request.status == HTTPStatus.CONFLICT
            if not is_component and not is_operator and (request.status < HTTPStatus.BAD_REQUEST or is_existing):
                writes.append(request)

        self._thread.run(injector.requests.listeners.append, record)
        try:
            yield writes
        finally:
            self._thread.run(injector.requests.listeners.remove, record)

    def _find_lost_writes(
        self, writes: Iterable[LoggedRequest], base: ClusterSnapshot, before: ClusterSnapshot, after: ClusterSnapshot
    ) -> list[str]:
        """Names the objects of `writes` whose state after the setup `add_changes` cannot keep. See there for the states."""
        registry = self._cluster.planes.current.server.registry
        written = set()
        for write in writes:
            namespace = "" if write.resource == "namespaces" else write.namespace
            written.add((write.group, write.resource, namespace, write.name))
        lost = []
        for key in sorted(_find_changed_keys(base, before) & _find_changed_keys(base, after)):
            resource = registry.find_stored(key)
            if resource is None:
                continue
            *_, parent, name = key.decode().split("/")
            namespace = parent if resource.namespaced else ""
            # A request without a name deletes a collection.
            if not written.isdisjoint((resource.group, resource.plural, namespace, each) for each in (name, "")):
                lost.append(f"{resource.plural}/{name}" + (f" in the namespace {namespace}" if namespace else ""))
        return lost


def reject_late_fixture(name: str, objects: Sequence[str]) -> BaseException:
    """Returns the failure of a test in which a wider fixture has changed the same objects as the test."""
    return pytest.fail.Exception(
        f"getfixturevalue started the fixture `{name}` in the middle of this test, and the fixture wrote objects that "
        f"had changed since the test began: {join_first(objects, MAX_NAMED)}. The fixture's changes must stay after "
        f"the test, and the test's changes must be undone. Add `{name}` to the arguments of the test, or request it "
        "before the test changes anything",
        pytrace=False,
    )


def _find_changed_keys(old: ClusterSnapshot, new: ClusterSnapshot) -> set[bytes]:
    """Returns the keys whose values differ. Their revisions do not count, because a restore gives new ones."""
    old_values = {key: record.value for key, record in old.store.records.items()}
    new_values = {key: record.value for key, record in new.store.records.items()}
    return {key for key, _ in old_values.items() ^ new_values.items()}


def _raise(error: Exception) -> None:
    raise error


def add_changes(base: ClusterSnapshot, before: ClusterSnapshot, after: ClusterSnapshot) -> ClusterSnapshot:
    """Adds what a wider fixture has changed in the middle of a test to the state from before that test.

    If an object has changed both before and during the setup, the result has the object as it was before the test.

    Args:
        base: The state before the test.
        before: The state when the setup of the fixture began.
        after: The state when that setup had ended.
    """
    keys_of_test = _find_changed_keys(base, before)
    records = {key: record for key, record in after.store.records.items() if key not in keys_of_test}
    records |= {key: record for key, record in base.store.records.items() if key in keys_of_test}
    store = after.store._replace(
        records=records,
        ttls_s={**base.store.ttls_s, **after.store.ttls_s},
    )
    new_keys = [key for key in after.server.token_keys if key not in before.server.token_keys]
    server = base.server._replace(
        identities=_merge(base.server.identities, before.server.identities, after.server.identities),
        token_keys=(*new_keys, *base.server.token_keys),
        routes=_merge(base.server.routes, before.server.routes, after.server.routes),
    )

    # The clock moves on by the time that the fixture has taken.
    assert base.clock is not None and before.clock is not None and after.clock is not None
    clock = base.clock._replace(
        now_s=base.clock.now_s + after.clock.now_s - before.clock.now_s,
        system_s=base.clock.system_s + after.clock.system_s - before.clock.system_s,
    )

    faults = _merge(
        {fault.first: fault for fault in base.faults},
        {fault.first: fault for fault in before.faults},
        {fault.first: fault for fault in after.faults},
    )

    kubeconfig = after.kubeconfig
    if base.kubeconfig != before.kubeconfig:  # the test has changed the file
        kubeconfig = base.kubeconfig

    return base._replace(
        store=store,
        server=server,
        components=base.components.add_changes(before.components, after.components),
        clock=clock,
        pod_rules=_merge(base.pod_rules, before.pod_rules, after.pod_rules),
        down_nodes=_merge_items(base.down_nodes, before.down_nodes, after.down_nodes),
        faults=tuple(faults.values()),
        kubeconfig=kubeconfig,
    )


def _merge[Key, Value](
    base: Mapping[Key, Value], before: Mapping[Key, Value], after: Mapping[Key, Value]
) -> dict[Key, Value]:
    """Returns the entries of `after` where `base` and `before` agree, and those of `base` elsewhere."""
    merged = {}
    for key in {**base, **after}:
        is_changed_by_test = base.get(key) != before.get(key)
        source = base if is_changed_by_test else after
        if key in source:  # otherwise the entry was deleted, or was created by the test
            merged[key] = source[key]
    return merged


def _merge_items[Key](base: Iterable[Key], before: Iterable[Key], after: Iterable[Key]) -> tuple[Key, ...]:
    """Merges collections as `_merge` merges mappings. The order of the items is kept."""
    merged = _merge(dict.fromkeys(base, True), dict.fromkeys(before, True), dict.fromkeys(after, True))
    return tuple(merged)
