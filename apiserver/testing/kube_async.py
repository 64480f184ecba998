"""AsyncKubeCluster: what a coroutine can do with any cluster, fake or real. kube.py has its blocking form."""

from __future__ import annotations

import builtins
import os
from abc import ABC, abstractmethod
from collections.abc import AsyncIterator, Sequence
from contextlib import AbstractAsyncContextManager, asynccontextmanager
from functools import partial
from pathlib import Path
from subprocess import CompletedProcess
from typing import Any, Self, overload

from apiserver.client import Client, Manifests, Object, PatchType
from apiserver.testing.backend import Backend
from apiserver.testing.client_env.env_blocks import AsyncAccountBlock, ClientEnvironment, EnvBlock
from apiserver.testing.commands.objects import MaybeNone, Patch
from apiserver.testing.guesses import CLUSTER_GUESSES
from apiserver.testing.manifests.webhooks import WebhookEndpoint
from apiserver.testing.method_marks import Effect, has_effect, in_process_only
from apiserver.testing.states import Until
from kvcluster.harness.callers import AsyncCaller, in_cluster_loop, must_be_awaited
from kvcluster.harness.faults.checks import Checks
from kvcluster.harness.reprs import format_repr
from kvcluster.support.configuration.argument_types import checked
from kvcluster.support.configuration.guesses import ExplainsGuesses
from kvcluster.virtual_time.wait_limits import WAIT_S


class AsyncKubeCluster(ExplainsGuesses, ABC):
    """The asynchronous form of `KubeCluster`: what a coroutine can do with the fake cluster and with a real one.

    `kube.aio` is an instance, and so is each `AsyncLocalCluster`. Use this abstract class in the annotations of coroutines that
    must work on both kinds of cluster.

    Example:

        from apiserver import AsyncKubeCluster, LocalCluster

        async def deploy(kube: AsyncKubeCluster) -> None:
            await kube.apply("site.yaml")

        async with LocalCluster() as kube:
            await deploy(kube.aio)
    """

    _guesses = CLUSTER_GUESSES

    _caller: AsyncCaller
    _checks: Checks
    _environment: ClientEnvironment

    @property
    @abstractmethod
    def _backend(self) -> Backend:
        """The fake cluster, or the namespace of a real one, that does the work."""

    def __repr__(self) -> str:
        return format_repr(self, lambda: self._backend.summary)

    # -- start and stop -------------------------------------------------------------------------------------------------

    async def __aenter__(self) -> Self:
        await self.start()
        return self

    async def __aexit__(self, error_type: object, error: object, traceback: object) -> None:
        with self._checks.ending_block(error, self._backend.lifecycle):
            await self.stop()

    @must_be_awaited
    @has_effect(Effect.NONE)
    @in_process_only
    async def start(self) -> None:
        """Starts the cluster and waits until it is ready. If the start fails or is cancelled, it is stopped again.

        Raises:
            RuntimeError: It was started before.
        """
        await self._caller.start(self._backend.lifecycle, self._start)

    async def _start(self) -> None:
        self._checks.collect_bugs(in_callbacks=True)
        await self._backend.start_for_test()

    @must_be_awaited
    @has_effect(Effect.NONE)
    @in_process_only
    async def stop(self) -> None:
        """Stops the cluster, and ends each `env()` that has no block. Idempotent.

        A cancellation does not end the stop. It is raised when the stop has ended. Unlike the end of an `async with`
        block, this method does not check whether each fault has had an effect, or whether the simulation has failed.

        Raises:
            AssertionError: A check has failed in a callback of `kube.aio`. The cluster has stopped nevertheless.
            TimeoutError: A callback is still running after `stop_timeout_s`. The ports and files are released nevertheless.
        """
        await self._caller.stop(self._backend.lifecycle)

    # -- addresses and clients ------------------------------------------------------------------------------------------

    @property
    def url(self) -> str:
        """The URL of the API server, such as "http://127.0.0.1:41234"."""
        self._caller.check_running()
        return self._backend.endpoint.url

    @property
    def namespace(self) -> str:
        """The test's namespace, for other clients: "default" on the fake cluster, and a new one on a real cluster."""
        return self._backend.namespace

    @property
    def kubeconfig_path(self) -> Path:
        """The path of a kubeconfig, for kubectl and client libraries. See `KubeCluster.kubeconfig_path`."""
        self._caller.check_running()
        return self._environment.kubeconfig_path

    @checked
    @has_effect(Effect.NONE)
    @in_process_only
    def env(self, *, service_account: str | None = None, optional: bool = False) -> AbstractAsyncContextManager[Path]:
        """Points KUBECONFIG at this cluster, from now until the end of an `async with` block.

        `KubeCluster.env` has the details, with one difference. The token of a ServiceAccount is requested by the
        `async with` statement, which also raises the errors. Without that statement, the test fails at its end.

        If the cluster runs in your own event loop, start clients with `asyncio.create_subprocess_exec`. `subprocess.run`
        would block the loop that must respond to them.

        Args:
            service_account: An existing ServiceAccount, as "NAMESPACE/NAME". The default is the administrator.
            optional: Whether only other clients may send requests inside the block.

        Returns:
            A context manager that yields the path of the kubeconfig.
        """
        self._caller.check_running()
        environment = self._environment
        if service_account is None:
            return EnvBlock(environment)
        open_account = partial(self._caller.call, environment.open_account, service_account, optional)
        return AsyncAccountBlock(environment, open_account, self._checks.unstarted_calls)

    @checked
    @has_effect(Effect.NONE)
    @in_process_only
    def client(self, *, user_agent: str = "") -> Client:
        """Creates an asyncio client that connects over HTTP. See `KubeCluster.client`."""
        return Client(self._backend.endpoint.connect(self.kubeconfig_path), user_agent=user_agent)

    @in_cluster_loop
    @has_effect(Effect.NONE)
    async def kubeconfig(self, user: str = "", groups: Sequence[str] = ()) -> dict[str, Any]:
        """Builds a kubeconfig for the administrator or for another user. See `KubeCluster.kubeconfig`."""
        return await self._environment.build_kubeconfig(user, groups)

    @in_cluster_loop
    @has_effect(Effect.NONE)
    async def now_s(self) -> float:
        """Returns the time of the cluster's clock, in seconds since the epoch."""
        return self._backend.timers.now_s()

    # -- objects --------------------------------------------------------------------------------------------------------

    @in_cluster_loop
    @has_effect(Effect.WRITES)
    async def apply(self, manifests: Manifests, *, namespace: str | None = None) -> builtins.list[Object]:
        """Creates or updates objects with server-side apply, like `kubectl apply --server-side --force-conflicts`.

        See `KubeCluster.apply`.
        """
        return await self._backend.objects.apply(manifests, namespace=namespace)

    @in_cluster_loop
    @has_effect(Effect.WRITES)
    async def install(self, manifests: Manifests, *, namespace: str | None = None) -> builtins.list[Object]:
        """Applies the manifests of an operator, and provides what they expect of a cluster. See `KubeCluster.install`."""
        return await self._backend.objects.install(manifests, namespace=namespace)

    @in_cluster_loop
    @has_effect(Effect.WRITES)
    async def create(self, manifests: Manifests, *, namespace: str | None = None) -> builtins.list[Object]:
        """Creates objects, like `kubectl create`. Unlike `apply`, it fails if an object exists. See `KubeCluster.create`."""
        return await self._backend.objects.create(manifests, namespace=namespace)

    @overload
    async def patch(
        self,
        reference: str,
        patch: Patch,
        *,
        namespace: str = ...,
        patch_type: PatchType | None = ...,
        label_selector: None = ...,
    ) -> Object: ...
    @overload
    async def patch(
        self,
        reference: str,
        patch: Patch,
        *,
        namespace: str = ...,
        patch_type: PatchType | None = ...,
        label_selector: str,
    ) -> builtins.list[Object]: ...
    @overload
    async def patch(
        self,
        reference: str,
        patch: Patch,
        *,
        namespace: str = ...,
        patch_type: PatchType | None = ...,
        label_selector: str | None,
    ) -> Object | builtins.list[Object]: ...
    @in_cluster_loop
    @has_effect(Effect.WRITES)
    async def patch(
        self,
        reference: str,
        patch: Patch,
        *,
        namespace: str = "default",
        patch_type: PatchType | None = None,
        label_selector: str | None = None,
    ) -> Object | builtins.list[Object]:
        """Changes fields of an object, like `kubectl patch`. See `KubeCluster.patch`."""
        return await self._backend.objects.patch(
            reference, patch, namespace=namespace, patch_type=patch_type, label_selector=label_selector
        )

    @overload
    async def set_status(
        self, reference: str, status: Object, *, namespace: str = ..., label_selector: None = ...
    ) -> Object: ...
    @overload
    async def set_status(
        self, reference: str, status: Object, *, namespace: str = ..., label_selector: str
    ) -> builtins.list[Object]: ...
    @overload
    async def set_status(
        self, reference: str, status: Object, *, namespace: str = ..., label_selector: str | None
    ) -> Object | builtins.list[Object]: ...
    @in_cluster_loop
    @has_effect(Effect.WRITES)
    async def set_status(
        self, reference: str, status: Object, *, namespace: str = "default", label_selector: str | None = None
    ) -> Object | builtins.list[Object]:
        """Changes fields of an object's status. Use it in place of a controller that does not run in the test.

        See `KubeCluster.set_status`.
        """
        return await self._backend.objects.set_status(
            reference, status, namespace=namespace, label_selector=label_selector
        )

    @in_cluster_loop
    @has_effect(Effect.WRITES)
    async def scale(
        self, reference: str, replicas: int, *, namespace: str = "default", label_selector: str | None = None
    ) -> None:
        """Sets the desired number of replicas, like `kubectl scale`. It does not wait for the pods.

        See `KubeCluster.scale`.
        """
        await self._backend.objects.scale(reference, replicas, namespace=namespace, label_selector=label_selector)

    @in_cluster_loop
    @has_effect(Effect.READS)
    async def get(self, reference: str, *, namespace: str = "default") -> Object | MaybeNone:
        """Reads one object, like `kubectl get`. See `KubeCluster.get`."""
        return await self._backend.objects.get(reference, namespace=namespace)

    @in_cluster_loop
    @has_effect(Effect.READS)
    async def list(
        self, resource: str, *, namespace: str | None = None, label_selector: str | None = None
    ) -> builtins.list[Object]:
        """Lists the objects of a resource, like `kubectl get`. See `KubeCluster.list`."""
        return await self._backend.objects.list(resource, namespace=namespace, label_selector=label_selector)

    @in_cluster_loop
    @has_effect(Effect.READS)
    async def logs(
        self,
        reference: str,
        *,
        container: str = "",
        previous: bool = False,
        namespace: str = "default",
        since: float | None = None,
    ) -> str:
        """Reads the log of a container, like `kubectl logs`. For simulated pods, `kube.pods(…).on_logs` supplies it.

        See `KubeCluster.logs`.
        """
        return await self._backend.objects.logs(
            reference, container=container, previous=previous, namespace=namespace, since=since
        )

    @in_cluster_loop
    @has_effect(Effect.READS)
    @in_process_only
    async def exec(
        self,
        reference: str,
        command: Sequence[str | os.PathLike[str]],
        *,
        container: str = "",
        namespace: str = "default",
        input: str | None = None,
        timeout_s: float = WAIT_S,
    ) -> CompletedProcess[str]:
        """Runs a command in a container, like `kubectl exec`, and waits for its exit. See `KubeCluster.exec`."""
        from apiserver.testing.pod_streams.commands import execute  # noqa: PLC0415 - aiohttp is slow to load

        return await execute(
            self._backend,
            reference,
            command,
            container=container,
            namespace=namespace,
            input=input,
            timeout_s=timeout_s,
        )

    @checked
    @has_effect(Effect.NONE)
    @in_process_only
    def port_forward(
        self, reference: str, port: int, *, namespace: str = "default"
    ) -> AbstractAsyncContextManager[int]:
        """Opens a local port that leads to a pod, during an `async with` block. See `KubeCluster.port_forward`.

        If the cluster runs in your own event loop, use an asynchronous client. A blocking one would stop the forwarding.
        """
        from apiserver.testing.pod_streams.port_forward import PortForward  # noqa: PLC0415 - aiohttp is slow to load

        forward = PortForward(self._backend, reference, port, namespace)

        @asynccontextmanager
        async def forwarding() -> AsyncIterator[int]:
            try:
                yield await self._caller.call(forward.open)
            finally:
                await self._caller.call(forward.close)

        return forwarding()

    @in_cluster_loop
    @has_effect(Effect.READS)
    async def events(self, reference: str = "", *, namespace: str | None = None) -> builtins.list[Object]:
        """Lists Events, like `kubectl events`. Controllers record an Event a moment after the change that it reports.

        See `KubeCluster.events`.
        """
        return await self._backend.objects.events(reference, namespace=namespace)

    @in_cluster_loop
    @has_effect(Effect.WRITES | Effect.WAITS)
    async def delete(
        self,
        reference: str,
        *,
        namespace: str = "default",
        wait: bool = True,
        timeout_s: float = WAIT_S,
        label_selector: str | None = None,
        missing_ok: bool = False,
    ) -> None:
        """Deletes an object and waits until it is gone. See `KubeCluster.delete`."""
        await self._backend.objects.delete(
            reference,
            namespace=namespace,
            wait=wait,
            timeout_s=timeout_s,
            label_selector=label_selector,
            missing_ok=missing_ok,
        )

    @in_cluster_loop
    @has_effect(Effect.READS)
    async def dump(self, *resources: str, namespace: str | None = None) -> str:
        """Exports objects as YAML that `apply` accepts. Server-set metadata, such as UIDs, is omitted.

        See `KubeCluster.dump`.
        """
        return await self._backend.objects.dump(*resources, namespace=namespace)

    @in_cluster_loop
    @has_effect(Effect.READS)
    async def why(self, reference: str = "", *, namespace: str | None = None) -> str:
        """Explains why objects are not ready. Use it in assertion messages, or to debug a stuck rollout.

        See `KubeCluster.why`.
        """
        return await self._backend.objects.why(reference, namespace=namespace)

    @in_cluster_loop
    @has_effect(Effect.NONE)
    async def install_webhooks(
        self, manifests: Manifests, cert_dir: str | Path, *, host: str = "127.0.0.1", port: int = 0
    ) -> WebhookEndpoint:
        """Registers a webhook server that runs beside the test, from the operator's own manifests.

        See `KubeCluster.install_webhooks`.
        """
        return await self._backend.objects.install_webhooks(manifests, cert_dir, host=host, port=port)

    @overload
    async def wait(
        self,
        reference: str,
        until: Until = ...,
        *,
        label_selector: None = ...,
        namespace: str = ...,
        timeout_s: float = ...,
    ) -> Object: ...
    @overload
    async def wait(
        self,
        reference: str,
        until: Until = ...,
        *,
        label_selector: str,
        count: int = ...,
        namespace: str = ...,
        timeout_s: float = ...,
    ) -> builtins.list[Object]: ...
    @overload
    async def wait(
        self,
        reference: str,
        until: Until = ...,
        *,
        label_selector: str | None,
        count: int = ...,
        namespace: str = ...,
        timeout_s: float = ...,
    ) -> Object | builtins.list[Object]: ...
    @in_cluster_loop
    @has_effect(Effect.WAITS)
    async def wait(
        self,
        reference: str,
        until: Until = "exists",
        *,
        label_selector: str | None = None,
        count: int = 1,
        namespace: str = "default",
        timeout_s: float = WAIT_S,
    ) -> Object | builtins.list[Object]:
        """Waits until an object reaches a state, like `kubectl wait`. Use it instead of sleeping or polling.

        See `KubeCluster.wait`.
        """
        return await self._backend.objects.wait(
            reference, until, label_selector=label_selector, count=count, namespace=namespace, timeout_s=timeout_s
        )
