"""The checks of the pytest fixtures, for unittest. This module does not import pytest."""

from __future__ import annotations

import inspect
import unittest
from collections.abc import Callable, Container, Iterator
from contextlib import AbstractContextManager, ExitStack, contextmanager, suppress
from functools import partial, wraps
from typing import Any
from unittest.mock import patch

from kvcluster.cluster import Cluster
from kvcluster.harness.failures import Failure, build_report, read_source
from kvcluster.harness.faults.checks import Checks, find_checks, judge_test
from kvcluster.testing.etcd_report import describe_etcd

Block = Callable[[], AbstractContextManager[None]]


class ClusterTestCase(unittest.TestCase):
    """A `unittest.TestCase` whose clusters are checked like those of the pytest fixtures `kube` and `etcd`.

    A test fails if a fault had no effect, if the simulation or a callback failed, or if a call was never awaited. A test
    that is skipped or fails by itself is not checked; a failed test gets the report about its clusters as a note of its
    exception. For coroutines, also derive from `IsolatedAsyncioTestCase`.

    Args:
        methodName: The name of the test's method, which unittest passes.

    Example:

        from kvcluster import Cluster, ClusterTestCase

        class LockTests(ClusterTestCase):
            def setUp(self):
                self.etcd = self.enter_cluster(Cluster())
    """

    _has_verbose_reports = False  # the pytest plugin sets it for `pytest -vv`

    def __init__(self, methodName: str = "runTest") -> None:
        super().__init__(methodName)
        self.__method_name = methodName
        self.__checks: list[Checks] = []
        self.__reports: list[Callable[[Failure], str]] = []
        self.__reported_error: Exception | None = None

    def enter_cluster[AnyCluster](self, cluster: AbstractContextManager[AnyCluster]) -> AnyCluster:
        """Starts a cluster for this test, and stops it afterward. Call it in `setUp`, or in the test.

        Args:
            cluster: A new `apiserver.LocalCluster` or `kvcluster.Cluster`.

        Returns:
            The running cluster.

        Raises:
            TypeError: The argument is not such a cluster.
        """
        started = self.enterContext(cluster)
        checks = find_checks(started)
        if checks is None:
            raise TypeError(f"cluster must be a LocalCluster or a Cluster, not {type(cluster).__name__}")
        self.__checks.append(checks)
        self.addCleanup(self.__checks.remove, checks)
        describe = partial(describe_etcd, started) if isinstance(started, Cluster) else checks.describe_failure
        self.__reports.append(describe)
        self.addCleanup(self.__reports.remove, describe)
        self.addCleanup(checks.check_simulation)  # it may fail in `tearDown`
        return started

    def run(self, result: unittest.TestResult | None = None) -> unittest.TestResult | None:
        """Runs the test with the checks. The test runner calls it.

        Args:
            result: Collects the outcome.

        Returns:
            That result, or a new one.
        """
        # unittest does not tell a cleanup how its test has ended, so the methods themselves are wrapped.
        blocks: dict[str, Block] = {
            "setUp": self.__excusing,
            "asyncSetUp": self.__excusing,
            self.__method_name: self.__checking,
        }
        with ExitStack() as patches:
            for name, block in blocks.items():
                if hasattr(self, name):
                    patches.enter_context(patch.object(self, name, _enclose(getattr(self, name), block)))
            return super().run(result)

    @contextmanager
    def subTest(self, *args: Any, **params: Any) -> Iterator[None]:
        """Encloses a subtest. If it is skipped or fails, the faults that it has injected need no effect.

        Args:
            *args: The message, as in unittest.
            **params: The values that identify the subtest.

        Returns:
            A context manager.
        """
        earlier = list(self.__checks)
        with super().subTest(*args, **params), self.__excusing(except_for=earlier), ExitStack() as blocks:
            for checks in earlier:
                blocks.enter_context(checks.excusing_new_faults())
            yield

    @contextmanager
    def __excusing(self, except_for: Container[Checks] = ()) -> Iterator[None]:
        """Turns the checks off if the block fails or skips the test."""
        try:
            yield
        except BaseException as error:
            for checks in self.__checks:
                if checks in except_for:
                    continue
                checks.add_notes_to(error)
                with suppress(TimeoutError):  # a callback blocks the cluster, which the stop will report
                    checks.waive()
            self.__add_reports_to(error)
            raise

    def __add_reports_to(self, error: BaseException) -> None:
        """Adds the reports that pytest would show as sections. For unittest, they are notes of the exception."""
        if not isinstance(error, Exception) or isinstance(error, unittest.SkipTest) or error is self.__reported_error:
            return
        self.__reported_error = error  # the error of a subtest may leave the test too
        failure = Failure(error, read_source(getattr(self, self.__method_name, None)), self._has_verbose_reports)
        for report in [build_report(describe, failure) for describe in self.__reports]:
            error.add_note(f"\n{report}")

    @contextmanager
    def __checking(self) -> Iterator[None]:
        """Encloses the body of the test."""
        for checks in self.__checks:
            checks.begin_test()
        with self.__excusing():
            yield
            if failure := judge_test(self.__checks, self.__checks, getattr(self, self.__method_name, None)):
                self.fail(failure)


def _enclose(method: Callable[[], Any], block: Block) -> Callable[[], Any]:
    """Returns a function that calls a method inside a block. It keeps the marks of decorators such as `unittest.skip`."""

    @wraps(method)
    def call() -> Any:
        with block():
            return method()

    @wraps(method)
    async def call_async() -> Any:
        with block():
            return await method()

    return call_async if inspect.iscoroutinefunction(method) else call
