"""Runs an operator during an ordinary test, as `explore` does during a run: in place of its pod, and with its rights.

OperatorRunner lives in the cluster's event loop, and Operator is its facade. The process and the definition of idle are
those of `explore` (Supervisor). Unlike there, an operator that exits is not restarted: the test fails.
"""

from __future__ import annotations

import asyncio
import logging
import warnings
from collections.abc import Callable
from contextlib import AsyncExitStack
from typing import TYPE_CHECKING, Self

from apiserver.testing.objects import WAIT_S
from apiserver.testing.operator.deployment import choose_deployment
from apiserver.testing.operator.durations import BACKOFF_S, MAX_DELAY_S, POLL_S, QUIET_S, SETTLED_S
from apiserver.testing.operator.permissions import MissingRule, list_missing_rules
from apiserver.testing.operator.redaction import read_hidden_values, redact
from apiserver.testing.operator.supervisor import LOG_LINES, Command, Habits, Supervisor
from kvcluster.support.process.loop_thread import AsyncFacade, SyncFacade, blocking
from kvcluster.support.process.tasks import cancel_tasks
from kvcluster.support.terminal import sanitize

if TYPE_CHECKING:
    from apiserver.cluster.in_process import InProcessCluster

log = logging.getLogger(__name__)


class OperatorRunner:
    """The processes of an operator between `start` and `stop`. The cluster closes and opens it around a restore.

    Args:
        cluster: The cluster.
        operators: The cluster's list, which it joins when it starts.
        command: How to start the operator, without its Deployment.
        deployment: The name of that Deployment, as for `choose_deployment`.
        timeout_s: How long a start may take.
        interrupt: Raises an error in the calls that the test is waiting for. It returns whether there are any.
    """

    def __init__(
        self,
        cluster: InProcessCluster,
        operators: list[OperatorRunner],
        command: Command,
        deployment: str | None,
        timeout_s: float,
        interrupt: Callable[[Exception], bool],
    ) -> None:
        self.is_running = False
        self._cluster = cluster
        self._operators = operators
        self._command = command
        self._deployment = deployment
        self._timeout_s = timeout_s
        self._interrupt = interrupt
        self._open_supervisor: Supervisor | None = None
        self._resources = AsyncExitStack()
        self._earlier_log: list[str] = []
        self._earlier_rules: list[MissingRule] = []
        self._notes: list[str] = []
        self._is_exit_reported = False
        self._exit_message = ""
        self._finding_exit = asyncio.Lock()

    @property
    def supervisor(self) -> Supervisor:
        if self._open_supervisor is None:
            raise RuntimeError("the operator is not running; use `with kube.run_operator(…)`")
        return self._open_supervisor

    async def start(self) -> None:
        if self.is_running:
            raise RuntimeError("the operator is already running")
        self.is_running = True
        if self not in self._operators:
            self._operators.append(self)
        try:
            await self.open()
        except BaseException:
            self.is_running = False
            await self.close()
            raise

    async def stop(self) -> None:
        """Kills the operator. Raises AssertionError if it has exited, even if a call has: the test may have caught that."""
        self.is_running = False
        try:
            await self.check_exit()
        finally:
            await asyncio.shield(self.close())

    async def open(self) -> None:
        """Starts the operator on the present control plane."""
        chosen = await choose_deployment(self._cluster.client(user_agent="test/kvcluster"), self._deployment)
        supervisor = Supervisor(self._cluster, self._command._replace(deployment=chosen.deployment))
        self._open_supervisor = await self._resources.enter_async_context(supervisor)
        self._resources.push_async_callback(supervisor.kill)  # it releases the Leases, for the next operator
        self._observing = asyncio.create_task(self._observe(), name="operator")
        self._resources.push_async_callback(cancel_tasks, [self._observing])
        self._notes = [*filter(None, [chosen.note, supervisor.pod.limitations])]
        if supervisor.pod.limitations:
            log.warning("%s", supervisor.pod.limitations)
        await self._start_process()

    async def close(self) -> None:
        """Kills the operator, and keeps what a failure report needs. This method is idempotent."""
        if self._open_supervisor is not None:
            self._earlier_log, self._earlier_rules = self._read_log(), self.list_missing_rules()
            self._open_supervisor = None
        await self._resources.aclose()

    async def _start_process(self) -> None:
        supervisor = self.supervisor
        self._exit_message, self._is_exit_reported = "", False
        await supervisor.start()
        watched, watched_since_s = supervisor.watched, supervisor.now_s

        def has_started() -> bool:
            """As before the first step of a reference. An operator that finds work need not finish it."""
            nonlocal watched, watched_since_s
            if supervisor.watched != watched:
                watched, watched_since_s = supervisor.watched, supervisor.now_s
            has_all_watches = bool(watched) and supervisor.now_s - watched_since_s >= BACKOFF_S
            return supervisor.is_ready and (has_all_watches or supervisor.idle_s >= 2 * QUIET_S)

        if not await self._wait(has_started, self._timeout_s):
            problem = supervisor.pod.webhook_problem if supervisor.has_connected else "it has sent no request"
            message = f"the operator has not started within {self._timeout_s:g} s: {problem or 'it watches nothing'}"
            raise TimeoutError(await self._add_evidence(message))

    async def _observe(self) -> None:
        while (supervisor := self._open_supervisor) is not None:
            await supervisor.observe(POLL_S + MAX_DELAY_S)
            supervisor.habits = Habits.assume(supervisor.watched)
            if not self._is_exit_reported and (error := await self._find_exit()) is not None:
                self._is_exit_reported |= self._interrupt(error)
            await asyncio.sleep(POLL_S)

    async def _find_exit(self) -> AssertionError | None:
        async with self._finding_exit:
            if (supervisor := self._open_supervisor) is not None:
                await supervisor.restart_if_exited()  # some exits are routine, and get no entry in `exit_codes`
                if supervisor.exit_codes:
                    await supervisor.kill()
                    message = f"the operator exited with code {supervisor.exit_codes[-1]}"
                    self._exit_message = await self._add_evidence(message)
                    supervisor.exit_codes.clear()
        return AssertionError(self._exit_message) if self._exit_message else None

    async def check_exit(self, *, is_once: bool = False) -> None:
        """Raises AssertionError if the operator has exited; with `is_once`, only if no call has raised it yet."""
        if (error := await self._find_exit()) is not None and not (is_once and self._is_exit_reported):
            self._is_exit_reported = True
            raise error

    async def _wait(self, is_done: Callable[[], bool], timeout_s: float) -> bool:
        """Returns false after the timeout, which leaves out the time in which the operator waits for a CPU."""
        deadline_s = self.supervisor.now_s + timeout_s
        while self.supervisor.now_s < deadline_s:
            if (await asyncio.wait([self._observing], timeout=POLL_S))[0]:
                self._observing.result()  # the clock would stand still
            await self.check_exit()
            if is_done():
                return True
        return False

    async def kill(self) -> None:
        """Kills the operator and its descendants with SIGKILL. It stays down until `restart`.

        Its Leases are released, so that its successor becomes the leader at once.

        Raises:
            AssertionError: It had exited by itself, and no call has said so.
        """
        await self.check_exit(is_once=True)
        await self.supervisor.kill()
        self._exit_message = ""

    def note_failure(self, error: object) -> None:
        """Takes the error that ends the block. If it is the operator's exit, `stop` does not repeat it."""
        if isinstance(error, AssertionError) and error.args == (self._exit_message,):
            self._exit_message = ""

    async def restart(self) -> None:
        """Kills the operator if it is running, starts a new process, and waits for it as the `with` statement does.

        Raises:
            AssertionError: The operator has exited by itself.
            TimeoutError: The new process has not started in time.
        """
        await self.kill()
        await self._start_process()

    async def wait_idle(self, *, timeout_s: float = WAIT_S) -> None:
        """Waits until the operator and the cluster have had no work for 1.2 s, as `explore` does before each step.

        Use it before you assert that something has not happened. A longer timer of the operator is not awaited.

        Args:
            timeout_s: The timeout in seconds, without those in which the operator waits for a CPU.

        Raises:
            AssertionError: The operator has exited.
            TimeoutError: Objects keep changing, or the operator stays busy.
        """
        supervisor = self.supervisor
        supervisor.note_change()  # the test may have done something that leaves no trace, such as ending a fault
        if not await self._wait(lambda: supervisor.idle_s >= SETTLED_S, timeout_s):
            reason = f"its most frequent request is: {supervisor.find_frequent_request()}"
            raise TimeoutError(f"the operator is not idle after {timeout_s:g} s; {reason}")

    def logs(self) -> str:
        """Reads the standard output and standard error of all processes of the operator. It also works after the block.

        Returns:
            The output. Unlike a failure report, it shows the values of Secrets that the operator has logged.
        """
        return "".join(f"{line}\n" for line in self._read_log())

    def _read_log(self) -> list[str]:
        supervisor = self._open_supervisor
        return [*self._earlier_log, *(() if supervisor is None else supervisor.read_whole_log())]

    def list_missing_rules(self) -> list[MissingRule]:
        supervisor = self._open_supervisor
        requests = () if supervisor is None else supervisor.own_requests
        return [*dict.fromkeys([*self._earlier_rules, *list_missing_rules(requests)])]

    async def describe(self) -> str:
        """Returns the operator's part of a failure report, without the values of Secrets."""
        hidden_values = await read_hidden_values(self._cluster)
        lines = list(self._notes)
        if missing_rules := self.list_missing_rules():
            lines += ["", "Denied requests of the operator:"]
            lines += [f"    {rule}" for rule in missing_rules]
        lines += ["", "Last lines of the operator's log:"]
        for line in self._read_log()[-LOG_LINES:] or ["no output"]:
            lines.append(f"    {line}".rstrip())
        return sanitize(redact("\n".join(lines).strip(), hidden_values))

    async def _add_evidence(self, message: str) -> str:
        return f"{message}\n\n{await self.describe()}"


class Operator(SyncFacade[OperatorRunner]):
    """An operator that runs as a process during a `with` block, as returned by `kube.run_operator`.

    If it exits by itself, the call that the test is waiting for raises AssertionError with its log. So does the end of the
    block, unless the test has called `kill` or `restart` since. If RBAC has denied a request, the end of the block issues a
    warning that names the missing rule. A `reset` or `restore` of the cluster restarts it.

    Example:

        with kube.run_operator(["./bin/manager"]) as operator:
            kube.apply("site.yaml")
            operator.restart()
            operator.wait_idle()
            print(operator.logs())
    """

    kill = blocking(OperatorRunner.kill)
    restart = blocking(OperatorRunner.restart)
    wait_idle = blocking(OperatorRunner.wait_idle)
    logs = blocking(OperatorRunner.logs)

    @property
    def process(self) -> str:
        """A pattern for the names of the operator's processes. Pass it to a fault or the request log as `process=`."""
        return self._inner.supervisor.processes

    def start(self) -> None:
        """Starts the operator, as the `with` statement does. `run_operator` lists the errors."""
        self._thread.run(self._inner.start)

    def stop(self) -> None:
        """Kills the operator, as the end of the block does. Does nothing if it is not running.

        Raises:
            AssertionError: It has exited by itself, and was not killed or restarted since.
        """
        if self._thread.is_running and self._inner.is_running:
            self._thread.run(self._inner.stop)
            self._warn_of_missing_rules()

    async def __aenter__(self) -> Self:
        await self._thread.run_from_loop(self._inner.start)
        return self

    def __exit__(self, *error: object) -> None:
        self._inner.note_failure(error[1])
        self.stop()

    async def __aexit__(self, *error: object) -> None:
        self._inner.note_failure(error[1])
        await super().__aexit__(*error)

    def _warn_of_missing_rules(self) -> None:
        for missing in self._inner.list_missing_rules():
            warnings.warn(f"a request of the operator was denied: {missing}", stacklevel=4)  # the `with` statement


class AwaitableOperator(AsyncFacade, Operator):
    """An `Operator` whose methods are coroutines, as returned by `kube.aio.run_operator`.

    Example:

        async with kube.aio.run_operator(["./bin/manager"]) as operator:
            await operator.wait_idle()
    """
