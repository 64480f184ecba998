"""The classes of `kube` and `kube.aio` on a real cluster. A method that needs the fake cluster skips the test."""

from __future__ import annotations

from collections.abc import Callable
from typing import NoReturn

from apiserver.testing.client_env.env_blocks import ClientEnvironment
from apiserver.testing.kube import KubeCluster
from apiserver.testing.kube_async import AsyncKubeCluster
from apiserver.testing.local import LocalCluster
from apiserver.testing.local_async import AsyncLocalCluster
from apiserver.testing.real.namespace import RealNamespace, format_skip_reason
from kvcluster.harness.callers import BlockingCaller, ThreadCaller
from kvcluster.harness.faults.checks import Checks
from kvcluster.harness.faults.ledger import Ledger
from kvcluster.support.concurrency.loop_thread import LoopThread
from kvcluster.support.configuration.guesses import raise_missing_attribute


class AsyncRealCluster(AsyncKubeCluster):
    """A namespace of a real cluster, for coroutines."""

    def __init__(self, namespace: RealNamespace, thread: LoopThread) -> None:
        self._namespace = namespace
        self._caller = ThreadCaller(thread)
        self._checks = Checks(thread, Ledger())
        self._environment = ClientEnvironment(namespace)
        namespace.lifecycle.steps.append(self._environment.close)

    @property
    def _backend(self) -> RealNamespace:
        return self._namespace

    async def end_faults(self) -> None:
        """Does nothing. A fixture may end the faults after each test, which must not skip those tests."""

    def __getattr__(self, name: str) -> Callable[..., NoReturn]:
        return _find_substitute(self, name, AsyncLocalCluster)


class RealCluster(KubeCluster):
    """The blocking form of `AsyncRealCluster`."""

    def __init__(self, namespace: RealNamespace) -> None:
        thread = LoopThread("the cluster", stop_timeout_s=namespace.lifecycle.timeout_s)
        self._namespace = namespace
        self._aio = AsyncRealCluster(namespace, thread)
        self._caller = BlockingCaller(thread)
        self._checks = self._aio._checks

    @property
    def aio(self) -> AsyncRealCluster:
        return self._aio

    def end_faults(self) -> None:
        """Does nothing. A fixture may end the faults after each test, which must not skip those tests."""

    def __getattr__(self, name: str) -> Callable[..., NoReturn]:
        return _find_substitute(self, name, LocalCluster)


def _find_substitute(cluster: RealCluster | AsyncRealCluster, name: str, fake_class: type) -> Callable[..., NoReturn]:
    """Returns a function that skips the test, in place of a method of the fake cluster. Raises AttributeError otherwise."""
    member = None if name.startswith("_") else getattr(fake_class, name, None)
    if member is None:
        raise_missing_attribute(cluster, name)

    def skip(*_: object, **__: object) -> NoReturn:
        cluster._namespace.scope.skip(format_skip_reason(f"kube.{name}"))

    # A method skips the test when it is called. A property such as `kube.requests` is only read, so it must skip now.
    if not callable(member):
        skip()
    return skip
