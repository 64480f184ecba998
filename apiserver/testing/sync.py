"""LocalCluster: a fake Kubernetes cluster for tests and scripts, which runs in a background thread.

It is a KubeCluster (kube.py) whose backend is a LocalBackend (aio.py), so it also has methods for faults, time and
simulated nodes. Its role resembles that of controller-runtime's envtest, but it also has a scheduler, controllers and nodes.
"""

from __future__ import annotations

import asyncio
import os
from collections.abc import Callable, Collection, Mapping, Sequence
from typing import TYPE_CHECKING, Any

from apiserver.applications import load_hook
from apiserver.client import Manifests
from apiserver.config import PATIENCE_S
from apiserver.errors import AssumedOutcomeWarning
from apiserver.nodes.simulated.assumptions import Assumptions, Outcome
from apiserver.server.fault_injection import ApiFaults
from apiserver.testing.aio import LocalBackend
from apiserver.testing.backend import AsyncKubeCluster
from apiserver.testing.handles import Requests
from apiserver.testing.kube import AwaitableKubeCluster, KubeCluster, KubeMethods
from apiserver.testing.node_commands import NodeCommands, wrap_node, wrap_pods
from apiserver.testing.objects import WAIT_S
from kvcluster.support.configuration.arguments import with_arguments_of
from kvcluster.support.faults.handles import Fault
from kvcluster.support.process.loop_thread import Effect, LoopThread, blocking
from kvcluster.support.timing.virtual_clock import Time, VirtualClock, build_clock

if TYPE_CHECKING:
    from apiserver.explore.results import Exploration, FaultKind, Property
    from apiserver.testing.operator.runner import AwaitableOperator, Operator, OperatorRunner

FAULTS = "backend.fault_injector.faults"
"""The path from the AsyncKubeCluster to its ApiFaults."""
PREPARE = "backend.prepare_fault"
"""The path to the method that wakes the dormant components which a fault selects. It is called before each fault."""


async def _open_dashboard(cluster: LocalBackend) -> str:
    import webbrowser  # noqa: PLC0415 - clusters start faster without it

    url = await cluster.dashboard()
    await asyncio.to_thread(webbrowser.open, url)
    return url


class FakeMethods(KubeMethods):
    """Declares the methods that only the fake cluster has, for `LocalCluster` and `AsyncLocalCluster`."""

    _inner: AsyncKubeCluster[LocalBackend]

    async def _start(self) -> None:
        await self._inner.start()
        backend = self._inner.backend
        await backend.wait_ready()
        await backend.set_baseline()
        # A reset leaves the request log empty. A new cluster must look the same, so the requests of the start are dropped.
        backend.fault_injector.requests.clear()

    service = blocking(LocalBackend.service, of="backend")
    history = blocking(LocalBackend.history, of="backend")

    fail = blocking(ApiFaults.fail, of=FAULTS, handle=Fault, prepare=PREPARE)
    delay = blocking(ApiFaults.delay, of=FAULTS, handle=Fault, prepare=PREPARE)
    hang = blocking(ApiFaults.hang, of=FAULTS, handle=Fault, prepare=PREPARE)
    cut = blocking(ApiFaults.cut, of=FAULTS, handle=Fault, prepare=PREPARE)
    goaway = blocking(ApiFaults.goaway, of=FAULTS, handle=Fault, prepare=PREPARE)
    silence_connections = blocking(ApiFaults.silence_connections, of=FAULTS, handle=Fault, prepare=PREPARE)
    lose_response = blocking(ApiFaults.lose_response, of=FAULTS, handle=Fault, prepare=PREPARE)
    fence = blocking(ApiFaults.fence, of=FAULTS, handle=Fault, prepare=PREPARE)
    drop_watches = blocking(ApiFaults.drop_watches, of=FAULTS, handle=Fault, prepare=PREPARE)
    expire_watches = blocking(ApiFaults.expire_watches, of=FAULTS, handle=Fault, prepare=PREPARE)
    delay_watches = blocking(ApiFaults.delay_watches, of=FAULTS, handle=Fault, prepare=PREPARE)
    hold_events = blocking(ApiFaults.hold_events, of=FAULTS, handle=Fault, prepare=PREPARE)
    lag = blocking(ApiFaults.lag, of=FAULTS, handle=Fault, prepare=PREPARE)
    end_faults = blocking(ApiFaults.clear, of=FAULTS)

    advance = blocking(VirtualClock.advance, of="backend.clock")
    settle = blocking(VirtualClock.settle, of="backend.clock", effect=Effect.READS)
    snapshot = blocking(LocalBackend.snapshot, of="backend")
    restore = blocking(LocalBackend.restore, of="backend")
    set_baseline = blocking(LocalBackend.set_baseline, of="backend")
    reset = blocking(LocalBackend.reset, of="backend")


class FakeCluster(FakeMethods, KubeCluster):
    """The methods that no real cluster has, which `LocalCluster` and `AwaitableLocalCluster` share.

    `AwaitableLocalCluster` cannot inherit them from `LocalCluster`. A type checker would then let a test pass `kube.aio` to
    a function that calls the methods without awaiting them.
    """

    _inner: AsyncKubeCluster[LocalBackend]

    def _take_warnings(self) -> list[Warning]:
        take = self._inner.backend.take_new_assumptions
        new: Assumptions = self._thread.run(take) if self._thread.is_running else take()
        completions = new.only(Outcome.COMPLETES)
        if not completions.pods and not any(completions.dropped.values()):
            return []
        from apiserver.diagnosis.assumptions import describe_assumptions  # noqa: PLC0415 - few tests need it

        advice = "State the outcome with a rule such as `kube.pods(…).finish()`, or the annotation nodes.kvcluster/exit-code."
        return [AssumedOutcomeWarning(f"{describe_assumptions(completions)}\n{advice}")]

    @property
    def store_url(self) -> str:
        """The URL of the store, for etcd clients.

        Raises:
            RuntimeError: The store has neither a port nor a socket. Pass `store_port=0`.
        """
        self._check_started()
        return self._inner.backend.store_url

    def dashboard(self) -> str:
        """Opens the dashboard in a web browser.

        Use it to inspect the cluster while a test waits, for example at a breakpoint. It runs until the cluster stops.

        Returns:
            The dashboard's URL. It contains a secret token, so keep it private.
        """
        url: str = self._call(_open_dashboard, self._inner.backend)
        return url

    def _build_runner(
        self,
        command: Sequence[str | os.PathLike[str]],
        env: Mapping[str, str] | None,
        deployment: str | None,
        timeout_s: float,
    ) -> OperatorRunner:
        from apiserver.testing.operator.runner import OperatorRunner  # noqa: PLC0415 - few tests run an operator
        from apiserver.testing.operator.supervisor import build_command  # noqa: PLC0415 - few tests run an operator

        self._check_started()
        backend = self._inner.backend
        backend.check_simulated("run_operator")
        runner = OperatorRunner(
            cluster=backend,
            command=build_command(command, env or {}),
            deployment=deployment,
            timeout_s=timeout_s,
            interrupt=self._thread.interrupt,
        )
        message = "run_operator(…) was never entered, so the operator has not run; use it in a `with` statement"
        self._thread.unstarted_calls.add(runner, message)
        return runner

    node = blocking(NodeCommands.node, of="backend.node_commands", handle=wrap_node)
    pods = blocking(NodeCommands.pods, of="backend.node_commands", handle=wrap_pods)
    add_node = blocking(NodeCommands.add_node, of="backend.node_commands", handle=wrap_node)

    @property
    def requests(self) -> Requests:
        """The request log since the start or the last `reset`. Requests of the built-in components are excluded."""
        self._check_started()
        return Requests(self._thread, self._inner.backend)

    @property
    def aio(self) -> AwaitableLocalCluster:
        """The same methods as coroutines: `await kube.aio.wait(…)` does not block the caller's event loop."""
        return AwaitableLocalCluster(self._thread, self._inner)


class LocalCluster(FakeCluster):
    """A fake Kubernetes cluster for tests and scripts: a store, API server, scheduler, controllers and nodes.

    Use it to test operators, controllers and manifests against the Kubernetes API, with fault injection and a virtual
    clock. Any client can connect through `url` or `kubeconfig_path`. In pytest, the `kube` fixture provides a new
    cluster for each test.

    `with` or `async with` starts the cluster, waits until its nodes are Ready, and stops it on exit. An instance can be
    started only once. The cluster runs in a background thread and keeps its data in memory. Its methods block until
    they are done and can be called from any thread; `aio` offers them as coroutines.

    Objects are named as in kubectl, such as "deployment/blog" or "sites.example.com/blue". Arguments called `seconds`
    refer to the cluster's clock. Arguments called `timeout_s` are in seconds of real time, and raise `TimeoutError`
    when they expire.

    Example:

        with LocalCluster(nodes=1) as kube:
            kube.apply("site.yaml")
            kube.wait("deployment/blog", "Available")
            kube.fail(verb="list", resource="pods", status=500, probability=0.1)
            kube.node("node-0").fail()
            kube.advance(minutes=6)
            print(kube.why())  # what is not ready, and why
            print(kube.history("deployment/blog"))  # the changes, with their times and authors
            kube.reset()
    """

    @with_arguments_of(LocalBackend)
    def __init__(self, *, time: Time = "real", **options: Any) -> None:
        clock = build_clock(time)
        backend = LocalBackend(time=clock, **options)
        super().__init__(LoopThread("the cluster", clock.new_event_loop), AsyncKubeCluster(backend))
        self._arguments = {**options, "time": clock.mode}  # a copy of this cluster needs a clock of its own

    def run_operator(
        self,
        command: Sequence[str | os.PathLike[str]],
        *,
        env: Mapping[str, str] | None = None,
        deployment: str | None = None,
        timeout_s: float = WAIT_S,
    ) -> Operator:
        """Runs an operator as a process during a `with` block, in place of its pod if the cluster has its Deployment.

        The block begins when the operator has opened its watches and its webhooks respond. If the operator exits, the
        test fails at once. If the result is never entered or started, the test fails at its end.

        With a Deployment, the operator has the rights of its ServiceAccount, and the cluster enforces RBAC from then on.

        Args:
            command: The executable and its arguments, such as `["./bin/manager"]`. KUBECONFIG names its credentials.
                `{kubeconfig}` in an argument becomes that path, and each `{port}` a free port.
            env: Additional environment variables, with the same placeholders.
            deployment: The operator's Deployment, as "NAME" or "NAMESPACE/NAME"; or "none". By default, it is the only one
                whose ServiceAccount is bound to a role.
            timeout_s: How long a start may take, in seconds. Time in which the operator waits for a CPU does not count.

        Returns:
            The operator, which the `with` statement starts.

        Raises:
            AssertionError: The operator has exited. The message has its log.
            TimeoutError: The operator has not started in time, for example because a webhook does not respond.
            TypeError: `command` is not a list.
            ValueError: The command cannot be started, several Deployments could be the operator's, or the cluster has
                real nodes or an external store.
        """
        from apiserver.testing.operator.runner import Operator  # noqa: PLC0415 - few tests run an operator

        return Operator(self._thread, self._build_runner(command, env, deployment, timeout_s))

    def explore(
        self,
        scenario: Callable[[LocalCluster], object] | None = None,
        *,
        operator: Sequence[str | os.PathLike[str]],
        samples: Manifests | None = None,
        properties: Collection[Property] | None = None,
        all_fields: bool = False,
        env: Mapping[str, str] | None = None,
        deployment: str | None = None,
        faults: Collection[FaultKind] | None = None,
        masks: str | Sequence[str] = (),
        disabled_tolerances: str | Sequence[str] = (),
        only: str | Sequence[str] = (),
        skip: str | Sequence[str] = (),
        all_writes: bool = False,
        shard: tuple[int, int] | None = None,
        budget_s: float | None = None,
        list_only: bool = False,
        jobs: int | None = None,
        patience_s: float = PATIENCE_S,
        clock_rate: float = 1.0,
        accepted: str | os.PathLike[str] | None = None,
        strict: bool = False,
        artifacts: str | os.PathLike[str] | None = None,
        check: bool = True,
    ) -> Exploration:
        """Checks properties of samples, and runs a scenario repeatedly, each time with one fault at another write.

        From each sample and its CRD, it derives scenarios that need no knowledge of the operator. For example, a restart
        of the operator must change no object. Creating a resource and then changing it must lead to the same state as
        creating it with the changed value. Deleting the resource must leave no object behind.

        The faults find the bugs that appear when an operator crashes, loses a response or acts on a stale cache. After each
        step, a run must reach the same state as three runs without a fault. The runs take place on copies of this cluster
        in its present state; the cluster itself is not changed. The copies have its objects, but not its faults, pod rules
        or routes of `service`: set those in the scenario.

        Args:
            scenario: A function that takes a cluster, changes objects and waits for the outcome. It must use only the
                cluster that it receives, and may be called in several threads at once. By default, it creates, changes and
                deletes the samples, creates them again, and changes each integer and boolean and back.
            operator: The command, such as `["python", "operator.py"]`. KUBECONFIG names its credentials. `{kubeconfig}`
                in an argument becomes that path, and each `{port}` a free port.
            samples: Custom resources: a file, a directory, a kustomization, an object, or a list of these. Built-in objects
                of the same source, and custom resources that a sample names, are applied before it.
            properties: The properties to check: "convergence", "restart", "path-independence", "drift", "cleanup",
                "independence" and "recovery". The default is all; with an empty list, only the faults run.
            all_fields: Whether to change each field of the schema. By default, it changes the fields that the
                sample sets, and 20 further fields.
            env: Additional environment variables of the operator, with the same placeholders.
            deployment: The Deployment whose pod the operator replaces, as "NAME" or "NAMESPACE/NAME"; or "none". By
                default, it is the only one whose ServiceAccount is bound to a role. The operator has the rights of that
                ServiceAccount; without a Deployment, it is an administrator.
            faults: The kinds of faults to inject: "kill", "lost-response", "500", "429", "409", "stale-cache", "down",
                "expired", "early" and "stale-restart". The default is all; with an empty list, only the
                properties are checked.
            masks: Objects or fields to exclude from the comparison, such as "configmap/scratch-*" or "site/*:status.attempts".
            disabled_tolerances: The ids of the tolerances to turn off, such as "edit-not-reverted". What such a tolerance
                would ignore, or report as a warning, is then an alarm. The report lists the tolerances that were applied.
            only: The runs to execute: ids from a report, or patterns such as "kill:*". An id overrides all other arguments
                that select runs.
            skip: The runs to leave out, as ids or patterns.
            all_writes: Whether to inject faults at every write. By default, equal writes are grouped, and one write
                of each group gets the faults.
            shard: The part of the runs to execute, such as `(2, 4)` for the second of four.
            budget_s: The seconds from the end of the references after which no further run starts. Each property and each
                kind of fault gets one run first, and then faults get most of the time. A run that has begun continues
                until it has a verdict, which can take a few times `patience_s`.
            list_only: Whether to stop after the runs without a fault, and only list the faults that would be injected.
                Such a call has tested nothing, so it raises ExplorationError with the list. If `check` is false, it
                returns a result that has the list in `planned`.
            jobs: The number of parallel runs. A run that only waits for the operator's next retry does not count. By
                default, a run starts whenever a core is free.
            patience_s: How long the operator may take to recover, in seconds on its clock. If a `wait` of the scenario has
                a shorter timeout, it gets this timeout instead.
            clock_rate: How much faster the clocks of the operator and the cluster run. It needs libfaketime, and does not
                work for Go. Failures are confirmed at normal speed.
            accepted: A YAML file of accepted alarms, each with a reason.
            strict: Whether warnings count as alarms.
            artifacts: A directory in which to keep the logs, requests and states of all runs.
            check: Whether an alarm raises AssertionError, and a warning is issued as ExplorationWarning.

        Returns:
            All runs with their verdicts, the alarms and the warnings.

        Raises:
            AssertionError: There are alarms. The message is the report.
            ExplorationError: The operator or the scenario fails without a fault, the runs without a fault disagree, an
                id in `only` is unknown, or a sample has no CRD or is ignored. Or the result is inconclusive: a property,
                a kind of fault or an id in `only` has no run that checked something.
            ExplorationInterrupted: Ctrl-C has stopped the exploration. It has the results so far.
            TypeError: There is neither a plain function as `scenario` nor a sample, or `operator` is not a list.
            ValueError: An argument is invalid, several Deployments could be the operator's, or the cluster has real
                nodes or an external store.
        """
        __tracebackhide__ = True  # pytest shows the report without this source
        explore: Callable[..., Exploration] = load_hook("explore")
        return explore(
            self, scenario, operator=operator, samples=samples, properties=properties, all_fields=all_fields, env=env,
            deployment=deployment, faults=faults, masks=masks, only=only, skip=skip, all_writes=all_writes, shard=shard,
            budget_s=budget_s, list_only=list_only, jobs=jobs, patience_s=patience_s, clock_rate=clock_rate,
            disabled_tolerances=disabled_tolerances, accepted=accepted, strict=strict, artifacts=artifacts, check=check,
        )  # fmt: skip


class AwaitableLocalCluster(FakeCluster, AwaitableKubeCluster):
    """A view of a `LocalCluster` whose methods are coroutines, as returned by `kube.aio`.

    Use it when the code under test runs in the test's own event loop, which a blocking call would stall.

    Example:

        async with LocalCluster(nodes=1) as kube:
            await kube.aio.wait("node/node-0", "Ready")
    """

    def run_operator(
        self,
        command: Sequence[str | os.PathLike[str]],
        *,
        env: Mapping[str, str] | None = None,
        deployment: str | None = None,
        timeout_s: float = WAIT_S,
    ) -> AwaitableOperator:
        """Runs an operator during an `async with` block. `LocalCluster.run_operator` has the details and the errors.

        Args:
            command: The executable and its arguments.
            env: Additional environment variables.
            deployment: The operator's Deployment.
            timeout_s: How long a start may take, in seconds.

        Returns:
            The operator, whose methods are coroutines.
        """
        from apiserver.testing.operator.runner import AwaitableOperator  # noqa: PLC0415 - few tests run an operator

        return AwaitableOperator(self._thread, self._build_runner(command, env, deployment, timeout_s))
