"""KubeCluster: what a test can do with any cluster, fake or real.

                                      blocking                    asynchronous
    any cluster (abstract)            KubeCluster                 AsyncKubeCluster    kube_async.py
    the fake cluster                  LocalCluster    local.py    AsyncLocalCluster   local_async.py
    a namespace of a real cluster     RealCluster                 AsyncRealCluster    real/cluster.py

A blocking class holds an instance of its asynchronous class as `aio`, and each of its methods waits for the method of `aio`
with the same name. The blocking methods have the full docstrings, and the other layers refer to them.
"""

from __future__ import annotations

import builtins
import os
from abc import ABC, abstractmethod
from collections.abc import Callable, Iterator, Sequence
from contextlib import AbstractContextManager, contextmanager
from pathlib import Path
from subprocess import CompletedProcess
from typing import Any, Self, overload

from apiserver.client import Client, Manifests, Object, PatchType
from apiserver.testing.client_env.env_blocks import EnvBlock
from apiserver.testing.commands.objects import MaybeNone, Patch
from apiserver.testing.guesses import CLUSTER_GUESSES
from apiserver.testing.kube_async import AsyncKubeCluster
from apiserver.testing.manifests.webhooks import WebhookEndpoint
from apiserver.testing.states import Until
from kvcluster.harness.callers import BlockingCaller
from kvcluster.harness.faults.checks import Checks
from kvcluster.harness.reprs import format_repr
from kvcluster.support.configuration.argument_types import checked
from kvcluster.support.configuration.guesses import ExplainsGuesses
from kvcluster.virtual_time.wait_limits import WAIT_S


class KubeCluster(ExplainsGuesses, ABC):
    """What a test can do with any cluster: the fake one, or a namespace of a real one (`pytest --kvcluster-kubeconfig=FILE`).

    Use this abstract class in the annotations of tests, fixtures and helpers that must work on both kinds of cluster. A type
    checker then rejects the methods that only `LocalCluster` has, such as `advance`. On a real cluster, a call of such a
    method skips the test.

    Its methods block until they are done and can be called from any thread; `aio` offers them as coroutines. Objects are
    named as in kubectl, such as "deployment/blog" or "sites.example.com/blue".

    Example:

        from apiserver import KubeCluster, LocalCluster

        def deploy(kube: KubeCluster) -> None:
            kube.apply("site.yaml")
            kube.wait("deployment/blog", "Available")

        with LocalCluster() as kube:
            deploy(kube)
    """

    _guesses = CLUSTER_GUESSES

    _caller: BlockingCaller
    _checks: Checks

    @property
    @abstractmethod
    def aio(self) -> AsyncKubeCluster:
        """The same cluster, for coroutines: `await kube.aio.wait(…)` does not block the caller's event loop."""

    def __repr__(self) -> str:
        return format_repr(self, lambda: self.aio._backend.summary)

    # -- start and stop -------------------------------------------------------------------------------------------------

    def __enter__(self) -> Self:
        self.start()
        return self

    def __exit__(self, error_type: object, error: object, traceback: object) -> None:
        with self._checks.ending_block(error, self.aio._backend.lifecycle):
            self.stop()

    async def __aenter__(self) -> Self:
        await self.aio.start()
        return self

    async def __aexit__(self, error_type: object, error: object, traceback: object) -> None:
        await self.aio.__aexit__(error_type, error, traceback)

    def start(self) -> None:
        """Starts the cluster and waits until it is ready. After an error or Ctrl-C, it is stopped again.

        Raises:
            RuntimeError: It was started before.
        """
        self._caller.start(self.aio._backend.lifecycle, self.aio._start)

    def stop(self) -> None:
        """Stops the cluster, and ends each `env()` that has no `with` block.

        Does nothing if the cluster is not running, or in a process that was forked after its start. Unlike the end of a
        `with` block, it does not check whether each fault has had an effect, or whether the simulation has failed.

        Raises:
            AssertionError: A check has failed in a callback. The cluster has stopped nevertheless.
            TimeoutError: A callback is still running after `stop_timeout_s`. The message names the callback. The ports
                and files are released nevertheless.
        """
        self._caller.stop(self.aio._backend.lifecycle)

    # -- addresses and clients ------------------------------------------------------------------------------------------

    @property
    def url(self) -> str:
        """The URL of the API server, such as "http://127.0.0.1:41234"."""
        return self.aio.url

    @property
    def namespace(self) -> str:
        """The test's namespace, for other clients: "default" on the fake cluster, and a new one on a real cluster."""
        return self.aio.namespace

    @property
    def kubeconfig_path(self) -> Path:
        """The path of a kubeconfig, for kubectl and client libraries.

        The file has the administrator's credentials, and exists until `stop`. Inside `env(service_account=…)`, this is
        the path of a kubeconfig for that ServiceAccount.
        """
        return self.aio.kubeconfig_path

    @checked
    def env(self, *, service_account: str | None = None, optional: bool = False) -> AbstractContextManager[Path]:
        """Points KUBECONFIG at this cluster, from now until the end of a `with` block.

        Without a block, it lasts until the cluster stops. If a test calls it on the fake cluster of `kube_session`, it
        lasts until that test ends.

        Use it for subprocesses and client libraries that load their configuration from the environment. It sets the same
        variables as `apiserver run`: also those of Terraform and Ansible, and KUBECACHEDIR, so that kubectl keeps a separate
        cache for this cluster. It unsets the variables that would lead clients to another cluster, such as
        KUBERNETES_SERVICE_HOST and HELM_KUBEAPISERVER.

        The defaults that the Python client libraries keep name this cluster too, even if `load_kube_config()` was called
        before the block. A client object that was built before the block cannot be redirected: its open connections to
        the clusters of your own kubeconfig are shut down, and a new one raises RuntimeError. A child process whose HOME or
        KUBECONFIG leads to those clusters gets this one (docs/connecting-clients.md). The end of the block restores the
        variables and the defaults.

        Args:
            service_account: An existing ServiceAccount, as "NAMESPACE/NAME". Clients then use its token and its
                namespace, so an operator runs with its own RBAC rules. `kubeconfig_path`, `kubeconfig()`, `client()` and
                a nested `env()` also use the ServiceAccount inside the block, but commands such as `apply` still act as the
                administrator. The default is the administrator.
            optional: Whether only other clients may send requests inside the block. Otherwise, on the fake cluster, that
                raises UnusedFaultError at the end of the block: a client from before the block is still an administrator.

        Returns:
            A context manager that yields the path of the kubeconfig. The file exists until `stop`, so a process may
            outlive the block.

        Raises:
            RuntimeError: The cluster would not enforce the ServiceAccount's permissions, because its mode is AlwaysAllow.
            StatusError: The ServiceAccount does not exist.
            ValueError: `service_account` is malformed.
        """
        self.aio._caller.check_running()
        environment = self.aio._environment
        if service_account is None:
            return EnvBlock(environment)
        return EnvBlock(environment, self._caller.call(environment.open_account, service_account, optional))

    @checked
    def client(self, *, user_agent: str = "") -> Client:
        """Creates an asyncio client that connects over HTTP, for use in the caller's event loop.

        Args:
            user_agent: Identifies the client in the request log, and is its field manager.

        Returns:
            A client that the caller must close, usually with `async with kube.client() as client`.
        """
        return self.aio.client(user_agent=user_agent)

    @checked
    def kubeconfig(self, user: str = "", groups: Sequence[str] = ()) -> dict[str, Any]:
        """Builds a kubeconfig for the administrator or for another user. Use it to test RBAC rules.

        Another user gets a client certificate, and the URL of a TLS port, because clients send no credentials over plain HTTP.

        Args:
            user: The user name; "" means the administrator, or the ServiceAccount inside `env(service_account=…)`.
            groups: The groups of that user.

        Returns:
            The kubeconfig as a dictionary.

        Raises:
            ValueError: There are groups, but no user.
        """
        return self._caller.call(self.aio.kubeconfig, user, groups)

    @checked
    def now_s(self) -> float:
        """Returns the time of the cluster's clock, in seconds since the epoch."""
        return self._caller.call(self.aio.now_s)

    # -- objects --------------------------------------------------------------------------------------------------------

    @checked
    def apply(self, manifests: Manifests, *, namespace: str | None = None) -> builtins.list[Object]:
        """Creates or updates objects with server-side apply, like `kubectl apply --server-side --force-conflicts`.

        Objects are applied in order. After consecutive CRDs, it waits until all of them are established, so custom
        resources can follow in the same call. Nothing is added or repaired; for the manifests of an operator, see `install`.
        As with kubectl, the last value of a duplicate key wins, and text or files without any object are an error.

        Args:
            manifests: A file, a directory, a YAML string, an object, or several of these.
            namespace: The namespace for objects that do not specify one. The default is "default".

        Returns:
            The objects as the server has stored them.

        Raises:
            ManifestError: A manifest is unreadable, or its kind is not served in its API version.
            StatusError: The server has rejected an object. The objects before it stay applied.
            TimeoutError: A CRD was not established, for example because its kind is in use. The CRDs that directly follow
                it may have been applied.
            ValueError: An object specifies another namespace than `namespace`. Nothing was applied.
        """
        return self._caller.call(self.aio.apply, manifests, namespace=namespace)

    @checked
    def install(self, manifests: Manifests, *, namespace: str | None = None) -> builtins.list[Object]:
        """Applies the manifests of an operator, and provides what they expect of a cluster.

        A fake cluster issues cert-manager's certificates, ignores monitoring objects without a CRD, creates missing
        namespaces, and applies webhooks last. It logs a note about what it has added or left out (docs/reference/install.md). To
        test that manifests are correct, use `apply`. On a real cluster, `install` only renders charts, and applies.

        Args:
            manifests: A file, a directory, a kustomization, a Helm chart, a YAML string, an object, or a list of these.
            namespace: The namespace for objects that do not specify one. By default, a fake cluster chooses the namespace
                in which the role bindings expect the ServiceAccounts, or else "default".

        Returns:
            The objects as the server has stored them.

        Raises:
            ManifestError: A manifest is unreadable, or its kind is not served in its API version.
            StatusError: The server has rejected an object. The objects before it stay applied.
            ValueError: All namespaced objects specify another namespace than `namespace`. Nothing was applied.
        """
        return self._caller.call(self.aio.install, manifests, namespace=namespace)

    @checked
    def create(self, manifests: Manifests, *, namespace: str | None = None) -> builtins.list[Object]:
        """Creates objects, like `kubectl create`. Unlike `apply`, it fails if an object exists.

        Args:
            manifests: A file, a directory, a YAML string, an object, or several of these.
            namespace: The namespace for objects that do not specify one. The default is "default".

        Returns:
            The objects as the server has stored them, with their generated names.

        Raises:
            ManifestError: A manifest is unreadable, or its kind is not served in its API version.
            StatusError: The server has rejected an object, for example with AlreadyExists. Those before it remain.
            ValueError: An object specifies another namespace than `namespace`. Nothing was created.
        """
        return self._caller.call(self.aio.create, manifests, namespace=namespace)

    @overload
    def patch(
        self,
        reference: str,
        patch: Patch,
        *,
        namespace: str = ...,
        patch_type: PatchType | None = ...,
        label_selector: None = ...,
    ) -> Object: ...
    @overload
    def patch(
        self,
        reference: str,
        patch: Patch,
        *,
        namespace: str = ...,
        patch_type: PatchType | None = ...,
        label_selector: str,
    ) -> builtins.list[Object]: ...
    @overload
    def patch(
        self,
        reference: str,
        patch: Patch,
        *,
        namespace: str = ...,
        patch_type: PatchType | None = ...,
        label_selector: str | None,
    ) -> Object | builtins.list[Object]: ...
    @checked
    def patch(
        self,
        reference: str,
        patch: Patch,
        *,
        namespace: str = "default",
        patch_type: PatchType | None = None,
        label_selector: str | None = None,
    ) -> Object | builtins.list[Object]:
        """Changes fields of an object, like `kubectl patch`.

        Args:
            reference: The object as kubectl names it, such as "deployment/blog".
            patch: The fields to change, where None removes a field; or a list of JSON Patch operations.
            namespace: The object's namespace.
            patch_type: "strategic", "merge" or "json". By default, a dict is a strategic merge patch, which merges
                lists such as `containers`. For custom resources it is a JSON merge patch, which replaces lists.
            label_selector: Changes all objects that match, such as "app=web". `reference` is then a resource.

        Returns:
            The object as the server has stored it. With `label_selector`, a list of the objects, by name.

        Raises:
            StatusError: The object does not exist, or the server has rejected the change.
            ValueError: An argument is malformed, the resource is unknown, or `label_selector` matches nothing.
        """
        call: Callable[..., Any] = self.aio.patch  # `_caller.call` cannot choose an overload
        return self._caller.call(
            call, reference, patch, namespace=namespace, patch_type=patch_type, label_selector=label_selector
        )

    @overload
    def set_status(
        self, reference: str, status: Object, *, namespace: str = ..., label_selector: None = ...
    ) -> Object: ...
    @overload
    def set_status(
        self, reference: str, status: Object, *, namespace: str = ..., label_selector: str
    ) -> builtins.list[Object]: ...
    @overload
    def set_status(
        self, reference: str, status: Object, *, namespace: str = ..., label_selector: str | None
    ) -> Object | builtins.list[Object]: ...
    @checked
    def set_status(
        self, reference: str, status: Object, *, namespace: str = "default", label_selector: str | None = None
    ) -> Object | builtins.list[Object]:
        """Changes fields of an object's status. Use it in place of a controller that does not run in the test.

        The fields are merged as by `patch`. A controller that does run may overwrite them.

        Args:
            reference: The object as kubectl names it, such as "certificate/blog".
            status: The fields of the status to change, such as `{"phase": "Ready"}`.
            namespace: The object's namespace.
            label_selector: Changes all objects that match, such as "app=web". `reference` is then a resource.

        Returns:
            The object as the server has stored it. With `label_selector`, a list of the objects, by name.

        Raises:
            StatusError: The object does not exist, or the server has rejected the change.
            ValueError: The reference is malformed or matches nothing, or the resource is unknown or has no status.
        """
        call: Callable[..., Any] = self.aio.set_status  # `_caller.call` cannot choose an overload
        return self._caller.call(call, reference, status, namespace=namespace, label_selector=label_selector)

    @checked
    def scale(
        self, reference: str, replicas: int, *, namespace: str = "default", label_selector: str | None = None
    ) -> None:
        """Sets the desired number of replicas, like `kubectl scale`. It does not wait for the pods.

        Args:
            reference: The object as kubectl names it, such as "deployment/blog".
            replicas: The desired number of replicas.
            namespace: The object's namespace.
            label_selector: Changes all objects that match, such as "app=web". `reference` is then a resource.

        Raises:
            StatusError: The object does not exist, or the server has rejected the change.
            ValueError: The reference is malformed or matches nothing, or the resource is unknown or cannot be scaled.
        """
        self._caller.call(self.aio.scale, reference, replicas, namespace=namespace, label_selector=label_selector)

    @checked
    def get(self, reference: str, *, namespace: str = "default") -> Object | MaybeNone:
        """Reads one object, like `kubectl get`.

        Args:
            reference: The object as kubectl names it, such as "pod/web-0".
            namespace: The object's namespace.

        Returns:
            The object, or None if it does not exist.

        Raises:
            ValueError: The reference is malformed, or the resource is unknown.
        """
        return self._caller.call(self.aio.get, reference, namespace=namespace)

    @checked
    def list(
        self, resource: str, *, namespace: str | None = None, label_selector: str | None = None
    ) -> builtins.list[Object]:
        """Lists the objects of a resource, like `kubectl get`.

        Args:
            resource: The resource as kubectl names it, such as "pods".
            namespace: The namespace to list; None means all namespaces.
            label_selector: A label selector, such as "app=web,tier!=cache". None and "" match all objects.

        Returns:
            The matching objects.

        Raises:
            ValueError: The resource is unknown.
        """
        return self._caller.call(self.aio.list, resource, namespace=namespace, label_selector=label_selector)

    @checked
    def logs(
        self,
        reference: str,
        *,
        container: str = "",
        previous: bool = False,
        namespace: str = "default",
        since: float | None = None,
    ) -> str:
        """Reads the log of a container, like `kubectl logs`. For simulated pods, `kube.pods(…).on_logs` supplies it.

        Args:
            reference: A pod, as "pod/web-0" or "web-0". A workload, such as "job/report", stands for its newest pod.
            container: The container's name. The default is the pod's default container, or else its first one.
            previous: Whether to read the log from before the container's last restart.
            namespace: The object's namespace.
            since: Selects the lines from this time on. Get it from `now_s`. Kubernetes rounds it down to whole seconds.

        Returns:
            The log so far, with a line break after each line.

        Raises:
            IncompleteRecordError: The log of a simulated container dropped some of these lines, or its script did too
                much to be simulated up to now.
            LookupError: The workload has no pods.
            StatusError: The object or the container does not exist, or the container has not started.
            ValueError: The reference is malformed, or names neither a pod nor a workload.
        """
        return self._caller.call(
            self.aio.logs, reference, container=container, previous=previous, namespace=namespace, since=since
        )

    @checked
    def exec(
        self,
        reference: str,
        command: Sequence[str | os.PathLike[str]],
        *,
        container: str = "",
        namespace: str = "default",
        input: str | None = None,
        timeout_s: float = WAIT_S,
    ) -> CompletedProcess[str]:
        """Runs a command in a container, like `kubectl exec`, and waits for its exit.

        In a container of the pod rule `run`, the command has the variables, the volumes and the network of that container.
        In any other simulated container, `kube.pods(…).on_exec` or the simulated shell answers.

        Args:
            reference: A pod, as "pod/web-0" or "web-0". A workload or a Service stands for its newest ready pod.
            command: The executable and its arguments. No shell interprets them.
            container: The container's name. The default is the pod's default container, or else its first one.
            namespace: The object's namespace.
            input: The text for the command's stdin. By default, it has none.
            timeout_s: The timeout, in seconds of real time.

        Returns:
            The exit code, and both outputs as text. An exit code other than 0 raises nothing; `check_returncode()` does.

        Raises:
            LookupError: The workload has no pods.
            StatusError: The object does not exist, the container is not running, or the command cannot be started.
            TimeoutError: The command has not exited. As with kubectl, it keeps running.
            TypeError: `command` is not a list.
        """
        return self._caller.call(
            self.aio.exec,
            reference,
            command,
            container=container,
            namespace=namespace,
            input=input,
            timeout_s=timeout_s,
        )

    @checked
    def port_forward(self, reference: str, port: int, *, namespace: str = "default") -> AbstractContextManager[int]:
        """Opens a local port that leads to a pod, like `kubectl port-forward`, during a `with` block.

        A simulated pod has ports only if a real process runs in it, as with the pod rule `run`. As with kubectl, no
        NetworkPolicy applies. If the pod refuses a connection, that connection is closed, and a warning is logged.

        Args:
            reference: A pod, as "pod/web-0" or "web-0". A workload or a Service stands for the pod that is its newest
                ready one when a connection is opened.
            port: The TCP port of the Service, or else of the pod.
            namespace: The object's namespace.

        Returns:
            A context manager that yields the port on 127.0.0.1.

        Raises:
            LookupError: The workload has no pods, or the Service has no such port.
            StatusError: The object does not exist, or the pod is not running or has no ports.
        """
        block = self.aio.port_forward(reference, port, namespace=namespace)

        @contextmanager
        def forwarding() -> Iterator[int]:
            local_port = self._caller.call(block.__aenter__)
            try:
                yield local_port
            finally:
                self._caller.call(block.__aexit__, None, None, None)

        return forwarding()

    @checked
    def events(self, reference: str = "", *, namespace: str | None = None) -> builtins.list[Object]:
        """Lists Events, like `kubectl events`. Controllers record an Event a moment after the change that it reports.

        Args:
            reference: The object that the Events are about, such as "pod/web-0". The default is all objects.
            namespace: The namespace. None means all namespaces, or "default" if an object is named.

        Returns:
            The Events of the core API group, with `type`, `reason` and `message`, oldest first.

        Raises:
            ValueError: The reference is malformed, or the resource is unknown.
        """
        return self._caller.call(self.aio.events, reference, namespace=namespace)

    @checked
    def delete(
        self,
        reference: str,
        *,
        namespace: str = "default",
        wait: bool = True,
        timeout_s: float = WAIT_S,
        label_selector: str | None = None,
        missing_ok: bool = False,
    ) -> None:
        """Deletes an object and waits until it is gone. Does nothing if it is gone already.

        Dependents are deleted in the background, as with `kubectl delete`.

        Args:
            reference: The object as kubectl names it, such as "deployment/blog".
            namespace: The object's namespace.
            wait: Whether to wait. Pass False to inspect an object that a finalizer keeps.
            timeout_s: How long to wait, in seconds of real time. The default of 30 s grows to at most 90 s while the
                virtual clock waits for clients (`reaction_time_s`).
            label_selector: Deletes all objects that match, such as "app=web". `reference` is then a resource. If objects
                match only in other namespaces, a warning names those namespaces.
            missing_ok: Whether the object need never have existed, as in code that cleans up.

        Raises:
            TimeoutError: The object still exists, for example because of a finalizer.
            ValueError: The reference is malformed, the resource is unknown, or the cluster has never had the object in this
                namespace. A real cluster has no such history, so there that is a warning.
        """
        self._caller.call(
            self.aio.delete,
            reference,
            namespace=namespace,
            wait=wait,
            timeout_s=timeout_s,
            label_selector=label_selector,
            missing_ok=missing_ok,
        )

    @checked
    def dump(self, *resources: str, namespace: str | None = None) -> str:
        """Exports objects as YAML that `apply` accepts. Server-set metadata, such as UIDs, is omitted.

        Args:
            *resources: The resources to export, such as "configmaps". The default is all that can be created, except
                nodes, events and leases.
            namespace: The namespace of namespaced objects; None means all namespaces.

        Returns:
            A multi-document YAML string.

        Raises:
            ValueError: A resource is unknown.
        """
        return self._caller.call(self.aio.dump, *resources, namespace=namespace)

    @checked
    def why(self, reference: str = "", *, namespace: str | None = None) -> str:
        """Explains why objects are not ready. Use it in assertion messages, or to debug a stuck rollout.

        Args:
            reference: One object, such as "deployment/blog". The default is all objects except running Jobs; the
                store's alarms and members that are down are then listed first.
            namespace: The namespace. None means all namespaces, or "default" if an object is named.

        Returns:
            One line for each object that is not ready. Lines that start with "warning: " follow, and lines that start
            with "unknown: " for what could not be examined. "" if all are ready. If the store has no quorum, a line
            that names the members that are down.

        Raises:
            StatusError: The named object does not exist.
        """
        return self._caller.call(self.aio.why, reference, namespace=namespace)

    @checked
    def install_webhooks(
        self, manifests: Manifests, cert_dir: str | Path, *, host: str = "127.0.0.1", port: int = 0
    ) -> WebhookEndpoint:
        """Registers a webhook server that runs beside the test, from the operator's own manifests.

        It applies the webhook configurations and CRDs, and ignores other objects, such as the Service. Each admission
        or conversion webhook keeps its path, but gets the server's address and certificate, as in envtest.

        Args:
            manifests: A file, a directory, a YAML string, an object, or several of these, such as
                `["config/webhook", "config/crd"]`.
            cert_dir: The directory for the server's tls.crt and tls.key. They are generated unless they exist.
            host: The address at which the API server reaches the server.
            port: The server's port; 0 picks a free one.

        Returns:
            The address that the server must listen on, and its certificate files.

        Raises:
            ManifestError: A manifest is unreadable, or none has a webhook.
            StatusError: The API server has rejected an object.
            ValueError: An argument is invalid, or the existing certificate is not valid for `host`.
        """
        return self._caller.call(self.aio.install_webhooks, manifests, cert_dir, host=host, port=port)

    @overload
    def wait(
        self,
        reference: str,
        until: Until = ...,
        *,
        label_selector: None = ...,
        namespace: str = ...,
        timeout_s: float = ...,
    ) -> Object: ...
    @overload
    def wait(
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
    def wait(
        self,
        reference: str,
        until: Until = ...,
        *,
        label_selector: str | None,
        count: int = ...,
        namespace: str = ...,
        timeout_s: float = ...,
    ) -> Object | builtins.list[Object]: ...
    @checked
    def wait(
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

        As in kubectl, a condition does not count while its `observedGeneration`, or else that of the status, is older
        than the object's generation. An object also counts as deleted if a new object has taken its name.

        If the resource is not served, it waits for its CRD too, which an operator may install. A wait for "deleted"
        raises an error instead. That wait also raises an error if the history of the fake cluster shows that the object has
        never been there, or that `label_selector` has only ever matched in other namespaces.

        Args:
            reference: The object as kubectl names it, such as "deployment/blog". With `label_selector`, a resource,
                such as "pods".
            until: The state to wait for: a condition that becomes True ("Available", "Ready", "Complete"), a condition
                with another status ("Ready=False"), a phase ("Running", "Succeeded"), "exists", "deleted", or a
                predicate that takes the object. Conditions and phases are case-insensitive. After a change of a
                Deployment, StatefulSet or DaemonSet, use "rolled out", which waits like `kubectl rollout status`:
                a Deployment is "Available" while its old pods still serve. A condition may also be written as for
                kubectl: "condition=Ready" or "condition=Ready=False". For a pod, it may also be what the STATUS column
                of kubectl shows, such as "CrashLoopBackOff". An exception of a predicate is raised at once.
            label_selector: Waits until all objects that match, such as "app=web", are in the state; "" matches all.
                Only "deleted" is reached if none matches.
            count: The minimum number of objects that must match `label_selector`. Set it if a controller may still be
                creating them.
            namespace: The object's namespace.
            timeout_s: How long to wait, in seconds of real time. The default of 30 s grows to at most 90 s while the
                virtual clock waits for clients (`reaction_time_s`).

        Returns:
            The object in that state; {} if it was deleted. With `label_selector`, a list of the objects, by name.

        Raises:
            TimeoutError: The state was not reached. The message describes the object and what blocks it, and names
                writes that were lost. See docs/failed-tests.md.
            TypeError: A predicate has other parameters or is defined with `async def`. Or it returns something that is
                always true, such as a coroutine.
            ValueError: The reference, `until` or `count` is invalid, `until` is "deleted" and the resource or the object
                is unknown, or `until` is "rolled out" and the object has no rollouts.
        """
        wait: Callable[..., Any] = self.aio.wait  # `_caller.call` cannot choose an overload
        return self._caller.call(
            wait, reference, until, label_selector=label_selector, count=count, namespace=namespace, timeout_s=timeout_s
        )
