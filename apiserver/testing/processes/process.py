"""A user's command as a subprocess. It runs under a guard, so neither it nor a descendant outlives the run."""

from __future__ import annotations

import os
import re
import shutil
import signal
import tempfile
from collections.abc import Callable, Mapping, Sequence
from contextlib import ExitStack
from pathlib import Path
from typing import TYPE_CHECKING, Any

from apiserver.sandbox.host_token import ExposedTokenError, build_token_launcher
from apiserver.sandbox.usage import handles_signal
from apiserver.testing.client_env.renewed_tokens import RenewedToken
from apiserver.testing.processes.environment import build_environment, write_kubeconfig
from apiserver.testing.processes.errors import OperatorStartError
from apiserver.testing.processes.faster_clock import LEFTOVERS, FasterClock
from apiserver.testing.processes.output_pipe import OutputPipe, catch_up
from apiserver.testing.processes.program import Program
from apiserver.testing.processes.threads import ThreadSampler
from apiserver.testing.processes.usage import ProcessUsage
from kvcluster.support.process import guard
from kvcluster.support.process.child import Child
from kvcluster.support.process.inspection import read_usage
from kvcluster.support.sockets.listening import listen_tcp
from kvcluster.support.sockets.proxies import build_no_proxy

if TYPE_CHECKING:
    from apiserver.sandbox.host_pod import HostPod

HOST_VARIABLES = ("HOME", "KUBECONFIG", "PATH")
"""The variables that a container cannot set for a process of the host. Its values would name paths in its image."""
KUBECONFIG_PLACEHOLDER = "{kubeconfig}"
LOG_BYTES = 16 * 1024
"""The number of bytes that are read from the end of the output.

It holds a long traceback.
"""


class PodProcess:
    """One process, with all its children.

    Args:
        spawn: Starts its guard, given the descriptor for the output.
        log: The file to which the output is appended.
        ports: The port that each `{port}` has become, in order.
        has_kubeconfig: Whether the process has got a kubeconfig.
        container: Its container; None for a process of the host.
    """

    def __init__(
        self,
        spawn: Callable[[int], Child],
        log: Path,
        ports: Sequence[int],
        *,
        has_kubeconfig: bool,
        container: HostPod | None = None,
    ) -> None:
        self.ports = ports
        self.has_kubeconfig = has_kubeconfig
        self._container = container
        self._cpu_waits_s: dict[str, float] = {}
        self._output = OutputPipe(log)
        try:
            self._guard = spawn(self._output.writer)
        finally:
            os.close(self._output.writer)
        self._threads = ThreadSampler(self._guard.pid)

    @property
    def exit_code(self) -> int | None:
        """The exit code, which is 128 + N after signal N; None while the process is running."""
        code = self._guard.exit_code
        if code is not None:
            self._output.copy()  # whoever sees the exit finds the whole output in the file
        if code == -guard.TERMINATE:  # the guard was still starting, so the process had no handler either
            return 128 + signal.SIGTERM
        return code

    async def wait(self) -> None:
        """Waits until the process has exited."""
        await self._guard.wait()

    @property
    def has_lost_port(self) -> bool:
        """After an exit: whether another process holds one of the ports that were chosen for `{port}`."""
        try:
            for port in self.ports:
                listen_tcp("127.0.0.1", port).close()
        except OSError:
            return True
        return False

    @property
    def is_computing(self) -> bool:
        """Whether a thread of the process or of a child runs or waits for a CPU. Always false without Linux's /proc."""
        return self._threads.is_any_runnable()

    def read_cpu_waits_s(self) -> dict[str, float]:
        """Returns for each thread how long it has waited for a CPU since the last call. Empty without Linux's /proc."""
        totals_s = self._threads.read_total_waits_s()
        waits_s = {thread: total_s - self._cpu_waits_s.get(thread, 0.0) for thread, total_s in totals_s.items()}
        self._cpu_waits_s |= totals_s
        return waits_s

    def read_usage(self) -> ProcessUsage:
        """Returns the CPU time and the memory of the process, without its guard and init. All are zero without Linux's /proc."""
        pids = []
        cpu_s, rss_bytes = 0.0, 0
        init = self._container.pid if self._container is not None and self._container.spec.has_init else 0
        for pid in self._threads.list_descendants():
            if pid != init and (usage := read_usage(pid)):
                pids.append(pid)
                cpu_s += usage.cpu_s + usage.children_cpu_s
                rss_bytes += usage.rss_bytes
        return ProcessUsage(tuple(pids), cpu_s, rss_bytes)

    def terminate(self) -> bool:
        """Sends SIGTERM. Returns False if that has no effect, because the process is process 1 and does not handle it.

        An init or a guard passes the signal on, also through a shell that does not.
        """
        container = self._container
        if container is None:
            self._guard.send_signal(guard.TERMINATE)
            return True
        spec = container.spec
        is_heard = spec.has_init or spec.shares_processes or handles_signal(container.pid, signal.SIGTERM)
        if is_heard or spec.has_own_processes:  # among the host's processes, the kernel would not drop the signal
            container.terminate()
        return is_heard

    def kill(self) -> None:
        """Kills the process and its descendants with SIGKILL, and waits for them. This method is idempotent."""
        self._guard.close_lifeline()
        self._guard.send_signal(signal.SIGTERM)  # a fork of this process may hold the lifeline too
        self._guard.join()
        self._output.close()


class Placeholders:
    """Replaces `{kubeconfig}`, and `{port}` if the program has that placeholder. The ports differ.

    Attributes:
        ports: The port that each `{port}` has become, in order.
    """

    def __init__(self, program: Program, kubeconfig_path: str) -> None:
        self.ports: list[int] = []
        self._program = program
        self._kubeconfig_path = kubeconfig_path

    def fill(self, arguments: Sequence[str]) -> tuple[list[str], dict[str, str]]:
        """Returns a command line and the program's `env`."""
        with ExitStack() as reserved:

            def choose_port(_: object) -> str:
                self.ports.append(reserved.enter_context(listen_tcp("127.0.0.1", 0)).getsockname()[1])
                return str(self.ports[-1])

            def fill(value: str) -> str:
                if self._program.has_port_placeholder:
                    value = re.sub(r"\{port\}", choose_port, value)
                return value.replace(KUBECONFIG_PLACEHOLDER, self._kubeconfig_path)

            return [*map(fill, arguments)], {name: fill(value) for name, value in self._program.env.items()}


def start_on_host(
    program: Program,
    kubeconfig: dict[str, Any],
    directory: Path,
    log: Path,
    *,
    token: RenewedToken | None = None,
    clock: FasterClock | None = None,
    now_s: float = 0.0,
    container_env: Mapping[str, str] = frozendict(),
) -> PodProcess:
    """Starts an operator without a container.

    Args:
        program: Its `command` is the whole command line.
        kubeconfig: The credentials of this process.
        directory: A private directory for temporary files, and for the HOME of each process.
        log: The file to which the output is appended.
        token: The token in `kubeconfig`, if it is renewed.
        clock: A faster clock for the process, or None.
        now_s: The time at which that clock starts, in seconds since the epoch.
        container_env: The variables of its container. They replace those of the host, and the program's `env` replaces them.

    Raises:
        OperatorStartError: The executable cannot be started, or would see the token of the pod that the tests run in.
    """
    home = Path(tempfile.mkdtemp(prefix="home-", dir=directory))
    variables = build_environment(home, inherits_all=program.inherits_all)
    variables["TMPDIR"] = str(directory)  # a killed process does not remove its temporary files
    variables |= {name: value for name, value in container_env.items() if name not in HOST_VARIABLES}
    variables["KUBECONFIG"] = write_kubeconfig(home / ".kube", kubeconfig, token)
    placeholders = Placeholders(program, variables["KUBECONFIG"])
    arguments, env = placeholders.fill(program.words)
    variables |= env
    variables |= build_no_proxy(variables, [entry["cluster"]["server"] for entry in kubeconfig.get("clusters", ())])
    if clock is not None:
        variables |= clock.build_variables(variables, now_s)
    if (executable := shutil.which(arguments[0], path=variables.get("PATH"))) is None:
        raise OperatorStartError(f"the operator cannot be started: there is no executable {arguments[0]!r}")
    try:
        launcher = build_token_launcher(executable)
    except ExposedTokenError as error:
        raise OperatorStartError(f"the operator cannot be started: {error}") from None
    order = guard.encode_order(os.path.abspath(executable), arguments, variables, LEFTOVERS if clock else ())

    def spawn(output: int) -> Child:
        child = Child([*launcher, *guard.COMMAND], log=output)
        child.tell(order)
        return child

    return PodProcess(spawn, log, placeholders.ports, has_kubeconfig=True)


def read_all_lines(log: Path) -> list[str]:
    """Returns the whole output in a file."""
    catch_up(log)
    return log.read_text(errors="replace").splitlines()


def read_last_lines(log: Path) -> list[str]:
    """Returns the lines in the last LOG_BYTES of a file."""
    catch_up(log)
    with log.open("rb") as file:
        file.seek(max(0, log.stat().st_size - LOG_BYTES))
        return file.read().decode(errors="replace").splitlines()
