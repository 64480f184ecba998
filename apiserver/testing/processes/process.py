"""A user's command as a subprocess. It runs under a guard, so neither it nor a descendant outlives the run."""

from __future__ import annotations

import os
import re
import shutil
import signal
import tempfile
from collections.abc import Mapping, Sequence
from contextlib import ExitStack
from pathlib import Path
from typing import TYPE_CHECKING, Any

from apiserver.sandbox.host_token import ExposedTokenError, build_token_launcher
from apiserver.testing.client_env.renewed_tokens import RenewedToken
from apiserver.testing.processes.environment import build_environment, write_kubeconfig
from apiserver.testing.processes.errors import OperatorStartError
from apiserver.testing.processes.faster_clock import LEFTOVERS, FasterClock
from apiserver.testing.processes.output_pipe import OutputPipe, catch_up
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
"""The variables that a container cannot set. Its values would name paths in its image."""
KUBECONFIG_PLACEHOLDER = "{kubeconfig}"
LOG_BYTES = 16 * 1024
"""The number of bytes that are read from the end of the output.

It holds a long traceback.
"""


class PodProcess:
    """One process, with all its children.

    Args:
        command: The executable and its arguments. `{kubeconfig}` becomes the kubeconfig's path, and each `{port}` a free port.
        env: Additional environment variables, with the same placeholders.
        kubeconfig: The credentials of this process.
        directory: A private directory for temporary files, and for the HOME of each process.
        log: The file to which the output is appended.
        token: The token in `kubeconfig`, if it is renewed.
        clock: A faster clock for the process, or None.
        now_s: The time at which that clock starts, in seconds since the epoch.
        container_env: The variables of its container. They replace those of the host, and `env` replaces them.
        namespaces: The namespaces in which it runs, or None for those of the host. In namespaces, the process has the
            in-cluster credentials of its pod, and gets a kubeconfig only through `{kubeconfig}`.
        has_port_placeholder: Whether `{port}` is replaced.

    Attributes:
        ports: The port that each `{port}` has become, in order.
        variables: Its environment.
        has_kubeconfig: Whether the process has got a kubeconfig.

    Raises:
        OperatorStartError: The executable cannot be started, or would see the token of the pod that the tests run in.
    """

    def __init__(
        self,
        command: Sequence[str],
        env: Mapping[str, str],
        kubeconfig: dict[str, Any],
        directory: Path,
        log: Path,
        *,
        token: RenewedToken | None = None,
        clock: FasterClock | None = None,
        now_s: float = 0.0,
        container_env: Mapping[str, str] = {},
        namespaces: HostPod | None = None,
        has_port_placeholder: bool = True,
    ) -> None:
        home = Path(tempfile.mkdtemp(prefix="home-", dir=directory))
        variables = build_environment(home)
        variables["TMPDIR"] = str(directory)  # a killed process does not remove its temporary files
        if namespaces is not None:  # the host's proxies are out of reach, and clients would send API requests there
            variables = {name: value for name, value in variables.items() if not name.lower().endswith("_proxy")}
        variables |= {name: value for name, value in container_env.items() if name not in HOST_VARIABLES}

        kubeconfig_path = ""
        if namespaces is None:
            kubeconfig_path = variables["KUBECONFIG"] = write_kubeconfig(home / ".kube", kubeconfig, token)
        elif any(KUBECONFIG_PLACEHOLDER in value for value in (*command, *env.values())):
            # The file is not in HOME, so that only the client that is given its path finds it.
            private = Path(tempfile.mkdtemp(prefix="kubeconfig-", dir=directory))
            kubeconfig_path = write_kubeconfig(private, kubeconfig, token)
        self.has_kubeconfig = bool(kubeconfig_path)

        self.ports: list[int] = []
        with ExitStack() as reserved:  # the ports stay reserved until all are chosen, so that they differ

            def choose_port(_: object) -> str:
                self.ports.append(reserved.enter_context(listen_tcp("127.0.0.1", 0)).getsockname()[1])
                return str(self.ports[-1])

            def fill(value: str) -> str:
                if has_port_placeholder:
                    value = re.sub(r"\{port\}", choose_port, value)
                return value.replace(KUBECONFIG_PLACEHOLDER, kubeconfig_path)

            arguments = [fill(argument) for argument in command]
            variables |= {name: fill(value) for name, value in env.items()}
        if namespaces is None:
            servers = [entry["cluster"]["server"] for entry in kubeconfig.get("clusters", ())]
            variables |= build_no_proxy(variables, servers)
        if clock is not None:
            variables |= clock.build_variables(variables, now_s)
        if (executable := shutil.which(arguments[0], path=variables.get("PATH"))) is None:
            raise OperatorStartError(f"the operator cannot be started: there is no executable {arguments[0]!r}")
        try:
            launcher = build_token_launcher(executable) if namespaces is None else []  # a pod hides the token itself
        except ExposedTokenError as error:
            raise OperatorStartError(f"the operator cannot be started: {error}") from None
        self._cpu_waits_s: dict[str, float] = {}
        self.variables = variables
        self._output = OutputPipe(log)
        try:
            if namespaces is None:
                self._guard = Child([*launcher, *guard.COMMAND], log=self._output.writer)
            else:
                self._guard = namespaces.spawn(self._output.writer)
        finally:
            os.close(self._output.writer)
        self._threads = ThreadSampler(self._guard.pid)
        self._guard.tell(
            guard.encode_order(os.path.abspath(executable), arguments, variables, LEFTOVERS if clock else ())
        )

    @property
    def exit_code(self) -> int | None:
        """The exit code, which is 128 + N after signal N; None while the process is running."""
        code = self._guard.exit_code
        if code is not None:
            self._output.copy()  # whoever sees the exit finds the whole output in the file
        if code == -guard.TERMINATE:  # the guard was still starting, so the process had no handler either
            return 128 + signal.SIGTERM
        return code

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
        """Returns the CPU time and the memory of the process, without its guard. All are zero without Linux's /proc."""
        pids = []
        cpu_s, rss_bytes = 0.0, 0
        for pid in self._threads.list_descendants():
            if usage := read_usage(pid):
                pids.append(pid)
                cpu_s += usage.cpu_s + usage.children_cpu_s
                rss_bytes += usage.rss_bytes
        return ProcessUsage(tuple(pids), cpu_s, rss_bytes)

    def terminate(self) -> None:
        """Sends SIGTERM to the process, also through a shell that does not pass the signal on."""
        self._guard.send_signal(guard.TERMINATE)

    def kill(self) -> None:
        """Kills the process and its descendants with SIGKILL, and waits for them. This method is idempotent."""
        self._guard.close_lifeline()
        self._guard.send_signal(signal.SIGTERM)  # a fork of this process may hold the lifeline too
        self._guard.join()
        self._output.close()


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
