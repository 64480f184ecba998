"""The operator as a subprocess. It and its children are in a `ProcessGroup`, so they never outlive this process."""

from __future__ import annotations

import json
import os
import re
import subprocess
from collections.abc import Iterator, Mapping, Sequence
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import Any

from apiserver.cluster.kubeconfig import IN_CLUSTER_VARIABLES
from apiserver.explore.results import ExplorationError
from kvcluster.process.child import ProcessGroup
from kvcluster.process.listening import listen_tcp
from kvcluster.process.private_dir import write_private_file

LOG_BYTES = 16 * 1024
"""The number of bytes that are read from the end of the operator's output.

It holds a long traceback. An earlier message about a port in use is missed.
"""


class OperatorProcess:
    """One process of the operator, with all its children.

    Args:
        command: The executable and its arguments. `{kubeconfig}` becomes the kubeconfig's path, and each `{port}` a free port.
        env: Additional environment variables, with the same placeholders.
        kubeconfig: The credentials of this process.
        directory: A private directory for the kubeconfig and for temporary files.
        log: The file to which the output is appended.

    Raises:
        ExplorationError: The executable cannot be started.
    """

    def __init__(
        self, command: Sequence[str], env: Mapping[str, str], kubeconfig: dict[str, Any], directory: Path, log: Path
    ) -> None:
        path = directory / "kubeconfig"
        write_private_file(path, json.dumps(kubeconfig))
        with ExitStack() as reserved:  # the ports stay reserved until all are chosen, so that they differ

            def choose_port(_: object) -> str:
                return str(reserved.enter_context(listen_tcp("127.0.0.1", 0)).getsockname()[1])

            def fill(value: str) -> str:
                return re.sub(r"\{port\}", choose_port, value).replace("{kubeconfig}", str(path))

            arguments = [fill(argument) for argument in command]
            variables = {
                **{name: value for name, value in os.environ.items() if name not in IN_CLUSTER_VARIABLES},
                "KUBECONFIG": str(path),
                "KUBECACHEDIR": str(directory / "cache"),
                "TMPDIR": str(directory),  # a killed process does not remove its temporary files
                "PYTHONUNBUFFERED": "1",
                **{name: fill(value) for name, value in env.items()},
            }
        self._cpu_wait_s = 0.0
        self._group = ProcessGroup()
        try:
            with log.open("ab") as output:
                self._process = subprocess.Popen(
                    arguments,
                    env=variables,
                    stdin=subprocess.DEVNULL,
                    stdout=output,
                    stderr=output,
                    process_group=self._group.id,
                )
        except (OSError, ValueError) as error:
            self._group.kill()
            raise ExplorationError(f"the operator cannot be started: {error}") from None

    @property
    def exit_code(self) -> int | None:
        """The exit code; None while the process is running."""
        return self._process.poll()

    @property
    def is_computing(self) -> bool:
        """Whether a thread of the process or of a child runs or waits for a CPU. Always false without Linux's /proc."""
        stats = _read_thread_files(self._process.pid, "stat")
        return any(stat.rpartition(b") ")[2].startswith((b"R", b"D")) for stat in stats)

    def read_cpu_wait_s(self) -> float:
        """Returns the longest total time that one of its threads has waited for a CPU. Always 0 without Linux's /proc."""
        stats = _read_thread_files(self._process.pid, "schedstat")
        self._cpu_wait_s = max([self._cpu_wait_s, *(int(stat.split()[1]) / 1e9 for stat in stats)])
        return self._cpu_wait_s

    def kill(self) -> None:
        """Kills the process and its children with SIGKILL, and waits for it. This method is idempotent."""
        self._group.kill()
        self._process.kill()  # it may have left the group
        self._process.wait()


def _read_thread_files(pid: int, name: str) -> Iterator[bytes]:
    """Yields a file of /proc for each thread of a process and its descendants. Source of the formats: proc(5)."""
    with suppress(OSError):  # threads and processes can exit at any moment
        for thread in os.listdir(f"/proc/{pid}/task"):
            if content := Path(f"/proc/{pid}/task/{thread}/{name}").read_bytes():
                yield content
        for child in Path(f"/proc/{pid}/task/{pid}/children").read_text().split():
            yield from _read_thread_files(int(child), name)


def read_last_lines(log: Path) -> list[str]:
    """Returns the lines in the last LOG_BYTES of the operator's output."""
    with log.open("rb") as file:
        file.seek(max(0, log.stat().st_size - LOG_BYTES))
        return file.read().decode(errors="replace").splitlines()
