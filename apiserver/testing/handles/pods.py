"""The handles of pod selections and their rules. Each has an asynchronous and a blocking form.

This module does not import the simulation of nodes, which a test without pods never uses.
"""

from __future__ import annotations

import asyncio
import os
from collections.abc import Awaitable, Callable, Iterable, Iterator, Mapping, Sequence
from typing import TYPE_CHECKING, TextIO

from apiserver.client import Object
from apiserver.testing.guesses import PODS_GUESSES
from apiserver.testing.handles.lookup import Lookup
from kvcluster.harness.callers import AsyncCaller, BlockingCaller, in_cluster_loop
from kvcluster.harness.faults.handles import AsyncRuleHandle, RuleHandle
from kvcluster.support.configuration.argument_types import checked
from kvcluster.support.configuration.guesses import ExplainsGuesses

if TYPE_CHECKING:
    from apiserver.nodes.simulated import PodRule, PodSelection


class AsyncRule(AsyncRuleHandle):
    """The asynchronous form of `Rule`, as returned by the methods of `AsyncPods`.

    Example:

        async with await kube.aio.pods("app=web").image_pull_error(optional=True):
            ...  # check that the code under test reports the failure
    """

    def __init__(self, caller: AsyncCaller, rule: PodRule) -> None:
        super().__init__(caller, lambda: rule)
        self._pod_rule = rule

    @in_cluster_loop
    async def _end_rule(self, error_type: object) -> None:
        try:
            if error_type is None:
                await self._pod_rule.wait_for_hit()
        except asyncio.CancelledError:
            self._pod_rule.stop()
            raise
        self._pod_rule.__exit__(error_type)


class Rule(RuleHandle):
    """A behavior rule for simulated pods, as returned by the methods of `Pods`.

    Use it to make a failure temporary. The rule lasts until its `with` block exits, or until `end` is called.
    A rule that ends without having affected a pod raises `UnusedFaultError`, unless it is optional.
    `finish` and `keep_running` only set a test up, and never raise it.

    Example:

        rule = kube.pods("app=web").image_pull_error(optional=True)
        ...  # check that the code under test reports the failure
        rule.end()
    """


class AsyncPods(ExplainsGuesses):
    """The asynchronous form of `Pods`, as returned by `pods` of an `AsyncLocalCluster`.

    Example:

        async with AsyncLocalCluster() as cluster:
            rule = await cluster.pods("app=web").crash_loop(optional=True)
            await rule.end()
    """

    _guesses = PODS_GUESSES

    def __init__(
        self, caller: AsyncCaller, find_pods: Callable[[], PodSelection], flush_logs: Callable[[], Awaitable[None]]
    ) -> None:
        self._caller = caller
        self._pods = Lookup(caller, find_pods)
        self._flush_logs = flush_logs

    def __repr__(self) -> str:
        return f"<{self._pods.target or 'pods'}>"

    @in_cluster_loop
    async def hold(
        self, reason: str = "", message: str = "", *, times: int | None = None, optional: bool = False
    ) -> AsyncRule:
        """Keeps pods that have not started in the phase Pending, with the reason ContainerCreating. See `Pods.hold`."""
        rule = self._pods.get().hold(reason, message, times=times, optional=optional)
        return AsyncRule(self._caller, rule)

    @in_cluster_loop
    async def slow_start(self, seconds: float, *, times: int | None = None, optional: bool = False) -> AsyncRule:
        """Delays the start of the pods. See `Pods.slow_start`."""
        rule = self._pods.get().slow_start(seconds, times=times, optional=optional)
        return AsyncRule(self._caller, rule)

    @in_cluster_loop
    async def image_pull_error(
        self, message: str = "", *, times: int | None = None, optional: bool = False
    ) -> AsyncRule:
        """Makes image pulls fail for pods that have not started (ErrImagePull, then ImagePullBackOff).

        See `Pods.image_pull_error`.
        """
        rule = self._pods.get().image_pull_error(message, times=times, optional=optional)
        return AsyncRule(self._caller, rule)

    @in_cluster_loop
    async def keep_running(self, *, times: int | None = None, optional: bool = False) -> AsyncRule:
        """Keeps the containers running. See `Pods.keep_running`."""
        rule = self._pods.get().keep_running(times=times, optional=optional)
        return AsyncRule(self._caller, rule)

    @in_cluster_loop
    async def not_ready(self, *, times: int | None = None, optional: bool = False) -> AsyncRule:
        """Keeps the containers running, but not ready, as if their readiness probes failed. See `Pods.not_ready`."""
        rule = self._pods.get().not_ready(times=times, optional=optional)
        return AsyncRule(self._caller, rule)

    @in_cluster_loop
    async def crash_loop(self, *, exit_code: int = 1, times: int | None = None, optional: bool = False) -> AsyncRule:
        """Makes the containers exit after every start (CrashLoopBackOff). See `Pods.crash_loop`."""
        rule = self._pods.get().crash_loop(exit_code=exit_code, times=times, optional=optional)
        return AsyncRule(self._caller, rule)

    @in_cluster_loop
    async def out_of_memory(self, *, times: int | None = None, optional: bool = False) -> AsyncRule:
        """Makes the containers exit after every start, with the reason OOMKilled and exit code 137.

        See `Pods.out_of_memory`.
        """
        rule = self._pods.get().out_of_memory(times=times, optional=optional)
        return AsyncRule(self._caller, rule)

    @in_cluster_loop
    async def fail(
        self, *, exit_code: int = 1, seconds: float = 0.0, times: int | None = None, optional: bool = False
    ) -> AsyncRule:
        """Makes the containers of each pod fail once. See `Pods.fail`."""
        rule = self._pods.get().fail(exit_code=exit_code, seconds=seconds, times=times, optional=optional)
        return AsyncRule(self._caller, rule)

    @in_cluster_loop
    async def finish(self, *, seconds: float = 0.0, times: int | None = None, optional: bool = False) -> AsyncRule:
        """Makes the containers of each pod exit once, with exit code 0. With restartPolicy Always, they are restarted.

        See `Pods.finish`.
        """
        rule = self._pods.get().finish(seconds=seconds, times=times, optional=optional)
        return AsyncRule(self._caller, rule)

    @in_cluster_loop
    async def handle_term(
        self, *, exit_code: int = 0, seconds: float = 0.0, times: int | None = None, optional: bool = False
    ) -> AsyncRule:
        """Makes the containers handle SIGTERM. Use it to test graceful shutdown. See `Pods.handle_term`."""
        rule = self._pods.get().handle_term(exit_code=exit_code, seconds=seconds, times=times, optional=optional)
        return AsyncRule(self._caller, rule)

    @in_cluster_loop
    async def evict(
        self,
        resource: str = "memory",
        *,
        seconds: float = 0.0,
        grace_period_s: float = 1.0,
        times: int | None = None,
        optional: bool = False,
    ) -> AsyncRule:
        """Makes the kubelet evict the pods, as under node pressure. Their replacements are spared. See `Pods.evict`."""
        rule = self._pods.get().evict(
            resource, seconds=seconds, grace_period_s=grace_period_s, times=times, optional=optional
        )
        return AsyncRule(self._caller, rule)

    @in_cluster_loop
    async def use(
        self,
        *,
        cpu: str = "",
        memory: str = "",
        together: bool = False,
        times: int | None = None,
        optional: bool = False,
    ) -> AsyncRule:
        """Sets the resource usage of each container, for `kubectl top` and HorizontalPodAutoscalers. See `Pods.use`."""
        rule = self._pods.get().use(cpu=cpu, memory=memory, together=together, times=times, optional=optional)
        return AsyncRule(self._caller, rule)

    @in_cluster_loop
    async def run(
        self,
        command: Sequence[str | os.PathLike[str]] | None = None,
        *,
        entrypoint: Sequence[str | os.PathLike[str]] = (),
        cmd: Sequence[str | os.PathLike[str]] = (),
        user: str | int | None = None,
        path: Sequence[str | os.PathLike[str]] = (),
        files: Mapping[str, str | os.PathLike[str]] | None = None,
        env: Mapping[str, str] | None = None,
        cwd: str | os.PathLike[str] | None = None,
        shared: Sequence[str | os.PathLike[str]] = (),
        timeout_s: float = 30.0,
        times: int | None = None,
        optional: bool = False,
    ) -> AsyncRule:
        """Runs the containers with the host's programs, each time that one of them starts. See `Pods.run`."""
        rule = self._pods.get().run(
            command,
            entrypoint=entrypoint,
            cmd=cmd,
            user=user,
            path=path,
            files=files,
            env=env,
            cwd=cwd,
            shared=shared,
            timeout_s=timeout_s,
            times=times,
            optional=optional,
        )
        return AsyncRule(self._caller, rule)

    @in_cluster_loop
    async def on_logs(
        self,
        function: Callable[[Object, str], str | Iterable[str]],
        *,
        times: int | None = None,
        optional: bool = False,
    ) -> AsyncRule:
        """Supplies the logs of the containers from a callback, which runs in a separate thread. See `Pods.on_logs`."""
        rule = self._pods.get().on_logs(function, times=times, optional=optional)
        return AsyncRule(self._caller, rule)

    @in_cluster_loop
    async def on_exec(
        self,
        function: Callable[[Object, str, list[str], str], str | tuple[int, str, str]]
        | Callable[[Object, str, list[str], TextIO], Iterator[str | tuple[str, str]]],
        *,
        times: int | None = None,
        optional: bool = False,
    ) -> AsyncRule:
        """Handles `kubectl exec` in the containers with a callback, which runs in a separate thread. See `Pods.on_exec`."""
        rule = self._pods.get().on_exec(function, times=times, optional=optional)
        return AsyncRule(self._caller, rule)

    @in_cluster_loop
    async def write_log(self, lines: str | Sequence[str]) -> None:
        """Appends lines to the logs of the containers that are running. See `Pods.write_log`."""
        await self._pods.get().write_log(lines)
        await self._flush_logs()


class Pods(ExplainsGuesses):
    """A selection of existing and future simulated pods, as returned by `kube.pods`.

    Use it to script how the pods behave: they can start slowly, crash, run out of memory, and so on. Each method
    but `write_log` returns a `Rule`. If several rules decide the same thing for a container, such as its exit, the newest
    one wins. But a container that `use` takes above its memory limit is killed under any rule.
    Durations are in seconds of the cluster's clock, and exit codes range from 0 to 255.

    With `times`, only that many pods take a rule: the first on which it can still act, and for which no newer rule hides
    it. Pods that are on nodes already come first, by age and then by name. `handle_term`, `on_logs` and `on_exec` go to
    the first pods that get SIGTERM or a request. A pod keeps the rule until the rule ends, and its deletion frees no
    place. With `times=0`, a rule does nothing, and is optional. A negative number raises `ValueError`.

    Example:

        with kube.pods("app=web").crash_loop(exit_code=3, optional=True):
            kube.advance(minutes=2)
    """

    _guesses = PODS_GUESSES

    def __init__(self, caller: BlockingCaller, pods: AsyncPods) -> None:
        self._caller = caller
        self._pods = pods

    def __repr__(self) -> str:
        return repr(self._pods)

    @checked
    def hold(self, reason: str = "", message: str = "", *, times: int | None = None, optional: bool = False) -> Rule:
        """Keeps pods that have not started in the phase Pending, with the reason ContainerCreating.

        With `container` in the selection, the pull of that container's image hangs instead, as under `slow_start`.

        Args:
            reason: With "FailedMount", the mount of each pod's first volume fails. With "FailedCreatePodSandBox", the
                creation of its sandbox fails. As in Kubernetes, only a repeated Warning Event with this reason says so.
            message: The cause at the end of that Event's message. By default, it is a timeout or a lack of addresses.
            times: The number of pods that take the rule. By default, all do. See `Pods`.
            optional: Whether to allow that no pod is held. Otherwise that raises `UnusedFaultError`.

        Returns:
            The rule. The pods start when it ends.

        Raises:
            ValueError: The reason is unknown, a message has no reason, or a selection with `container` has one.
        """
        rule = self._caller.call(self._pods.hold, reason, message, times=times, optional=optional)
        return Rule(self._caller, rule)

    @checked
    def slow_start(self, seconds: float, *, times: int | None = None, optional: bool = False) -> Rule:
        """Delays the start of the pods, including their init containers.

        With `container` in the selection, the first pull of that container's image takes this long instead, between the
        Events Pulling and Pulled. The containers before it start as usual. As on a kubelet, no other container of the pod
        starts or restarts during the pull.

        Args:
            seconds: The delay, in seconds of cluster time. It shows in timestamps even if `time="auto"` skips it.
            times: The number of pods that take the rule. By default, all do. See `Pods`.
            optional: Whether to allow that no start is delayed, as 0 seconds do. Otherwise that raises `UnusedFaultError`.

        Returns:
            The rule, which applies until its `end` is called.

        Raises:
            ValueError: `seconds` is negative.
        """
        rule = self._caller.call(self._pods.slow_start, seconds, times=times, optional=optional)
        return Rule(self._caller, rule)

    @checked
    def image_pull_error(self, message: str = "", *, times: int | None = None, optional: bool = False) -> Rule:
        """Makes image pulls fail for pods that have not started (ErrImagePull, then ImagePullBackOff).

        Args:
            message: The registry's error. By default, the image is not found.
            times: The number of pods that take the rule. By default, all do. See `Pods`.
            optional: Whether to allow that no pull fails. Otherwise that raises `UnusedFaultError`.

        Returns:
            The rule, which applies until its `end` is called.
        """
        rule = self._caller.call(self._pods.image_pull_error, message, times=times, optional=optional)
        return Rule(self._caller, rule)

    @checked
    def keep_running(self, *, times: int | None = None, optional: bool = False) -> Rule:
        """Keeps the containers running.

        Use it to observe a Job in progress, whose pods otherwise complete after a second.

        Args:
            times: The number of pods that take the rule. By default, all do. See `Pods`.
            optional: Whether to allow that it matches no pod. Otherwise that gives a warning, unless a fixture added it.

        Returns:
            The rule, which applies until its `end` is called.
        """
        rule = self._caller.call(self._pods.keep_running, times=times, optional=optional)
        return Rule(self._caller, rule)

    @checked
    def not_ready(self, *, times: int | None = None, optional: bool = False) -> Rule:
        """Keeps the containers running, but not ready, as if their readiness probes failed.

        As under `keep_running`, neither their commands nor their liveness probes end them. A newer `fail` or `finish` does.

        Args:
            times: The number of pods that take the rule. By default, all do. See `Pods`.
            optional: Whether to allow that no running container is unready by it. Otherwise that raises `UnusedFaultError`.

        Returns:
            The rule, which applies until its `end` is called.
        """
        rule = self._caller.call(self._pods.not_ready, times=times, optional=optional)
        return Rule(self._caller, rule)

    @checked
    def crash_loop(self, *, exit_code: int = 1, times: int | None = None, optional: bool = False) -> Rule:
        """Makes the containers exit after every start (CrashLoopBackOff).

        They are restarted with exponential backoff if the restartPolicy allows it.

        Args:
            exit_code: The exit code of the containers, from 0 to 255.
            times: The number of pods that take the rule. By default, all do. See `Pods`.
            optional: Whether to allow that no container exits by it. Otherwise that raises `UnusedFaultError`.

        Returns:
            The rule, which applies until its `end` is called.

        Raises:
            ValueError: The exit code is out of range.
        """
        rule = self._caller.call(self._pods.crash_loop, exit_code=exit_code, times=times, optional=optional)
        return Rule(self._caller, rule)

    @checked
    def out_of_memory(self, *, times: int | None = None, optional: bool = False) -> Rule:
        """Makes the containers exit after every start, with the reason OOMKilled and exit code 137.

        Args:
            times: The number of pods that take the rule. By default, all do. See `Pods`.
            optional: Whether to allow that no container exits by it. Otherwise that raises `UnusedFaultError`.

        Returns:
            The rule, which applies until its `end` is called.
        """
        rule = self._caller.call(self._pods.out_of_memory, times=times, optional=optional)
        return Rule(self._caller, rule)

    @checked
    def fail(
        self, *, exit_code: int = 1, seconds: float = 0.0, times: int | None = None, optional: bool = False
    ) -> Rule:
        """Makes the containers of each pod fail once.

        With restartPolicy Never, the pod fails. Otherwise the containers are restarted.

        Args:
            exit_code: The exit code of the containers, from 1 to 255.
            seconds: How long each container runs, from its start. One that has already run for longer exits at once.
            times: The number of pods that take the rule. By default, all do. See `Pods`.
            optional: Whether to allow that no container exits by it. Otherwise that raises `UnusedFaultError`.

        Returns:
            The rule, which applies until its `end` is called.

        Raises:
            ValueError: The exit code is out of range, or `seconds` is negative.
        """
        rule = self._caller.call(self._pods.fail, exit_code=exit_code, seconds=seconds, times=times, optional=optional)
        return Rule(self._caller, rule)

    @checked
    def finish(self, *, seconds: float = 0.0, times: int | None = None, optional: bool = False) -> Rule:
        """Makes the containers of each pod exit once, with exit code 0. With restartPolicy Always, they are restarted.

        Args:
            seconds: How long each container runs, from its start. One that has already run for longer exits at once.
            times: The number of pods that take the rule. By default, all do. See `Pods`.
            optional: Whether to allow that it matches no pod. Otherwise that gives a warning, unless a fixture added it.

        Returns:
            The rule, which applies until its `end` is called.

        Raises:
            ValueError: `seconds` is negative.
        """
        rule = self._caller.call(self._pods.finish, seconds=seconds, times=times, optional=optional)
        return Rule(self._caller, rule)

    @checked
    def handle_term(
        self, *, exit_code: int = 0, seconds: float = 0.0, times: int | None = None, optional: bool = False
    ) -> Rule:
        """Makes the containers handle SIGTERM. Use it to test graceful shutdown.

        Without this rule, they exit at once with code 143, or with 0 if they are known servers such as nginx in a deleted
        pod with `restartPolicy: Always`. After the grace period, they are killed with code 137.

        Args:
            exit_code: The exit code after SIGTERM, from 0 to 255.
            seconds: The time from SIGTERM to the exit, in seconds of cluster time.
            times: The number of pods that take the rule. By default, all do. See `Pods`.
            optional: Whether to allow that no container gets SIGTERM. Otherwise that raises `UnusedFaultError`.

        Returns:
            The rule, which applies until its `end` is called.

        Raises:
            ValueError: The exit code is out of range, or `seconds` is negative.
        """
        rule = self._caller.call(
            self._pods.handle_term, exit_code=exit_code, seconds=seconds, times=times, optional=optional
        )
        return Rule(self._caller, rule)

    @checked
    def evict(
        self,
        resource: str = "memory",
        *,
        seconds: float = 0.0,
        grace_period_s: float = 1.0,
        times: int | None = None,
        optional: bool = False,
    ) -> Rule:
        """Makes the kubelet evict the pods, as under node pressure. Their replacements are spared, unless `times` leaves room.

        The containers get SIGTERM, and are not restarted. When they have stopped, the pod is Failed with the reason Evicted,
        and has the condition DisruptionTarget with the reason TerminationByKubelet. It also gets the Event Evicted, and is
        not deleted. As on a real kubelet, a pod whose containers all exit with 0 is Succeeded instead, without a reason,
        and system-critical pods are never evicted. PodDisruptionBudgets have no effect.

        The logs of the pod are gone then. A main container or sidecar that fails on the eviction has the reason
        ContainerStatusUnknown and exit code 137. The node stays as it is; see `Node.pressure`.

        Args:
            resource: What the node lacks: "memory", "ephemeral-storage", "inodes" or "pids".
            seconds: How long a container must have run, in seconds of cluster time. An init container counts only if
                the selection names it with `container`.
            grace_period_s: The limit of the pod's grace period. The default is that of a hard eviction threshold.
            times: The number of pods that take the rule. By default, all do. See `Pods`.
            optional: Whether the rule may evict no pod. Otherwise that raises `UnusedFaultError`.

        Returns:
            The rule. It waits for the first eviction, and ends when the selected pods that were on nodes then have ended.

        Raises:
            ValueError: The resource is unknown, or a duration is negative.
        """
        rule = self._caller.call(
            self._pods.evict, resource, seconds=seconds, grace_period_s=grace_period_s, times=times, optional=optional
        )
        return Rule(self._caller, rule)

    @checked
    def use(
        self,
        *,
        cpu: str = "",
        memory: str = "",
        together: bool = False,
        times: int | None = None,
        optional: bool = False,
    ) -> Rule:
        """Sets the resource usage of each container, for `kubectl top` and HorizontalPodAutoscalers.

        Without a rule or an annotation, a container uses a tenth of its requests.
        Sidecars count as containers. An older rule still sets the resource that this one leaves out.
        A container that uses more memory than its limit is killed, as under `out_of_memory`.

        Args:
            cpu: A quantity such as "250m". With "", the CPU usage is unchanged.
            memory: A quantity such as "64Mi". With "", the memory usage is unchanged.
            together: Treats the values as totals and splits them evenly among the containers, as behind a load
                balancer. Only Running pods count, so the first pod to start gets the totals, and may be killed.
            times: The number of pods that take the rule. By default, all do. See `Pods`.
            optional: Whether to allow that no pod takes it. Otherwise that raises `UnusedFaultError`.

        Returns:
            The rule, which applies until its `end` is called.

        Raises:
            ValueError: A quantity is invalid or negative, or neither is given.
        """
        rule = self._caller.call(
            self._pods.use, cpu=cpu, memory=memory, together=together, times=times, optional=optional
        )
        return Rule(self._caller, rule)

    @checked
    def run(
        self,
        command: Sequence[str | os.PathLike[str]] | None = None,
        *,
        entrypoint: Sequence[str | os.PathLike[str]] = (),
        cmd: Sequence[str | os.PathLike[str]] = (),
        user: str | int | None = None,
        path: Sequence[str | os.PathLike[str]] = (),
        files: Mapping[str, str | os.PathLike[str]] | None = None,
        env: Mapping[str, str] | None = None,
        cwd: str | os.PathLike[str] | None = None,
        shared: Sequence[str | os.PathLike[str]] = (),
        timeout_s: float = 30.0,
        times: int | None = None,
        optional: bool = False,
    ) -> Rule:
        """Runs the containers with the host's programs, each time that one of them starts.

        Use it to test your own programs from their manifests. Without `command`, a container runs as written: its own
        `command` and `args` are process 1, and its probes, hooks and memory limit apply as on a node. The other arguments
        then stand for its image.

        The process gets the container's variables, volumes and user, the pod's network, and the rights of the pod's
        ServiceAccount. What the process writes outside its volumes is gone with it.
        Its exit code, its output, its termination message and its ports are those of the container.

        One rule starts at most 100 processes, plus its `times`. If a container needs another, or has no command from anywhere,
        the test fails with `SimulationError`.

        Args:
            command: An executable of the test's own, and its arguments. The container's arguments replace an argument "{args}",
                or follow an executable that has no arguments. `{kubeconfig}` becomes the path of a kubeconfig.
            entrypoint: The image's ENTRYPOINT, which the container's `command` replaces.
            cmd: The image's CMD, which the container's `command` or `args` replace.
            user: The image's USER, such as 1001, "1001:1001" or "redis", which `runAsUser` replaces. By default, it is the
                user of the test.
            path: Directories of the host that come before the test's PATH.
            files: The image's files: a file or directory of the host for each path in the container, such as
                `{"/app": "src"}`. The container changes only its own copy.
            env: Additional environment variables. `{kubeconfig}` works here too.
            cwd: The working directory: a path in `files` or in a volume, or else a directory of the host. By default, it is
                the directory of the test. The `workingDir` of a container that runs as written replaces it.
            shared: Files and directories of the host that the process may change. A path below the temporary directory
                needs no entry if it is an argument, the value of a flag or of `env`, or `cwd`.
            timeout_s: How long a virtual clock waits for one process to exit, or for a server to be ready, in real seconds.
            times: The number of pods that take the rule. By default, all do. See `Pods`.
            optional: Whether to allow that no process starts. Otherwise that raises `UnusedFaultError`.

        Returns:
            The rule. When it ends, the running processes go on, and later containers are simulated.

        Raises:
            OperatorStartError: There is no such executable. It is a ValueError.
            RuntimeError: The host has no user namespaces. `find_run_obstacle` tells that beforehand.
            TypeError: `command` is not a list.
            ValueError: A path does not exist, `user` is invalid, or `command` is combined with `entrypoint` or `cmd`.
        """
        rule = self._caller.call(
            self._pods.run,
            command,
            entrypoint=entrypoint,
            cmd=cmd,
            user=user,
            path=path,
            files=files,
            env=env,
            cwd=cwd,
            shared=shared,
            timeout_s=timeout_s,
            times=times,
            optional=optional,
        )
        return Rule(self._caller, rule)

    @checked
    def on_logs(
        self,
        function: Callable[[Object, str], str | Iterable[str]],
        *,
        times: int | None = None,
        optional: bool = False,
    ) -> Rule:
        """Supplies the logs of the containers from a callback, which runs in a separate thread.

        The callback is called once for each run of a container, at the first request for its log. That request waits for
        the lines. They are stored after those that the container's command has written so far, and later requests only
        read them. A followed log stays open until the container exits.

        Args:
            function: Called as `function(pod, container)`. It returns the log as a string or as lines. If it yields
                lines, `kubectl logs -f` shows each one at once, and the generator is closed when the container has
                exited. If it raises before its first line, requests fail with 500. A failed `assert` in it, or a result of
                another type, fails the test.
            times: The number of pods that take the rule. By default, all do. See `Pods`.
            optional: Whether the callback may never be called. Otherwise that raises `UnusedFaultError`.

        Returns:
            The rule, which applies until its `end` is called.

        Raises:
            TypeError: `function` has other parameters, or is defined with `async def`.
        """
        rule = self._caller.call(self._pods.on_logs, function, times=times, optional=optional)
        return Rule(self._caller, rule)

    @checked
    def on_exec(
        self,
        function: Callable[[Object, str, list[str], str], str | tuple[int, str, str]]
        | Callable[[Object, str, list[str], TextIO], Iterator[str | tuple[str, str]]],
        *,
        times: int | None = None,
        optional: bool = False,
    ) -> Rule:
        """Handles `kubectl exec` in the containers with a callback, which runs in a separate thread.

        If the container exits first, the command ends with exit code 137.

        Args:
            function: Called as `function(pod, container, command, stdin)`. A plain function gets all input as a string.
                It returns stdout as a string, or a tuple of exit code, stdout and stderr. A generator function holds a
                dialogue: `stdin` is a text file from which it reads while the client writes. It yields stdout, or a
                tuple of stdout and stderr, and may return an exit code. Exit codes range from 0 to 255. A failed `assert`
                in either, or any other result, fails the test.
            times: The number of pods that take the rule. By default, all do. See `Pods`.
            optional: Whether the callback may never be called. Otherwise that raises `UnusedFaultError`.

        Returns:
            The rule, which applies until its `end` is called.

        Raises:
            TypeError: `function` has other parameters, or is defined with `async def`.

        Example:

            def shell(pod, container, command, stdin):
                for line in stdin:
                    yield "42\\n" if line.startswith("cat ") else ""

            kube.pods("app=web").on_exec(shell, optional=True)
        """
        rule = self._caller.call(self._pods.on_exec, function, times=times, optional=optional)
        return Rule(self._caller, rule)

    @checked
    def write_log(self, lines: str | Sequence[str]) -> None:
        """Appends lines to the logs of the containers that are running. Clients that follow a log get them at once.

        It returns when the lines have been sent, so a later fault does not overtake them. It stops waiting for a follower
        whose buffers have been full for 1 s, and waits at most 5 s in all.

        Each line gets the time of the cluster's clock, but at least a microsecond more than the line before it. A log
        keeps its last 10,000 lines, and at most 10 MiB. If one call writes more, even followers miss the first lines.

        Args:
            lines: A string with one or more lines, or a list of such strings. The last newline is optional.

        Raises:
            ValueError: There is no line, or no selected container is running. Wait for the pod first.
        """
        self._caller.call(self._pods.write_log, lines)
