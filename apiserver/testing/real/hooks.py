"""The pytest hooks that begin and end a run on a real cluster. They are registered only if an option selects one."""

from __future__ import annotations

import os
import secrets
import signal
import threading
from collections.abc import Generator, Sequence
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import Any

import pytest

from apiserver.client import Client
from apiserver.errors import ServerUnreachableError, StatusError
from apiserver.testing.real.cleanup import Leftovers, delete_created, find_leftovers
from apiserver.testing.real.run import RUN_LABEL, Inventory, Run
from apiserver.testing.real.transport import USER_AGENT, KubeconfigTransport, save_kubeconfig
from kvcluster.support.concurrency.loop_thread import LoopThread
from kvcluster.support.files.private_dir import PrivateDir
from kvcluster.support.kubeconfig import ContextDocument, KubeconfigError
from kvcluster.support.kubeconfig.plugins import showing_plugin_messages
from kvcluster.support.shell import format_command

MAX_NAMES = 10
"""The number of leftovers of one run that the summary names. The printed command removes all of them."""


class RunHooks:
    """Creates the `Run`, passes it on to the workers of pytest-xdist, and deletes what remains of it at the end.

    Args:
        config: The configuration of this process, which may be a worker.
        kubeconfig: A kubeconfig with one context.
        files: The files that it comes from, for the commands that are shown to the user.
        allowed_namespaces: The existing namespaces in which tests may create objects.
    """

    def __init__(
        self,
        config: pytest.Config,
        kubeconfig: ContextDocument,
        files: Sequence[Path],
        allowed_namespaces: Sequence[str],
    ) -> None:
        self.kubeconfig = kubeconfig
        self._files = files
        self._lines: list[str] = []
        self._is_ending = False
        self._is_worker = hasattr(config, "workerinput")
        if self._is_worker:
            run_id, self._directory = config.workerinput["kvcluster_run"]  # type: ignore[attr-defined]
        else:
            directory = PrivateDir()
            config.add_cleanup(directory.cleanup)
            run_id, self._directory = secrets.token_hex(5), directory.name
            self._handle_sigterm(config)
        self.run = Run(run_id, Inventory(self._directory), frozenset(allowed_namespaces))
        # pytest does not capture now, but it will when an exec plugin asks the user to log in.
        stack = ExitStack()
        config.add_cleanup(stack.close)
        display = stack.enter_context(os.fdopen(os.dup(2), "w", errors="replace"))
        stack.enter_context(showing_plugin_messages(display))

    def _handle_sigterm(self, config: pytest.Config) -> None:
        """Makes SIGTERM, with which a CI job is cancelled, end the run as Ctrl-C does.

        If the process already has a handler for SIGTERM, that handler stays.
        """

        def interrupt(*_: object) -> None:
            if not self._is_ending:  # GitHub Actions sends SIGINT first; the SIGTERM must not abort the cleanup
                self._is_ending = True
                raise KeyboardInterrupt("SIGTERM")

        if threading.current_thread() is threading.main_thread() and signal.getsignal(signal.SIGTERM) is signal.SIG_DFL:
            signal.signal(signal.SIGTERM, interrupt)
            config.add_cleanup(lambda: signal.signal(signal.SIGTERM, signal.SIG_DFL))  # type: ignore[arg-type]

    @pytest.hookimpl(optionalhook=True)
    def pytest_configure_node(self, node: Any) -> None:
        node.workerinput["kvcluster_run"] = self.run.id, self._directory

    def pytest_keyboard_interrupt(self) -> None:
        self._is_ending = True

    # `trylast` makes this hook the innermost wrapper. So the code after `yield` runs when the fixtures are torn down and
    # the workers have exited, but before pytest prints its summary.
    @pytest.hookimpl(wrapper=True, trylast=True)
    def pytest_sessionfinish(self, session: pytest.Session) -> Generator[None]:
        self._is_ending = True
        try:
            yield
        finally:
            if not self._is_worker and not session.config.getoption("collectonly"):
                self._end(session)

    def _end(self, session: pytest.Session) -> None:
        thread = LoopThread("the cleanup")  # the main thread may have the event loop of another plugin
        try:
            is_clean = thread.run(self._clean_up)
        finally:
            thread.stop()
        if not is_clean and session.exitstatus == pytest.ExitCode.OK:
            session.exitstatus = pytest.ExitCode.TESTS_FAILED
        self._print(session.config)

    async def _clean_up(self) -> bool:
        """Deletes the remaining objects, and looks for leftovers. Returns whether all objects of this run are gone."""
        inventory = self.run.inventory
        with PrivateDir() as directory, suppress(KubeconfigError, ServerUnreachableError, StatusError):
            transport = KubeconfigTransport(save_kubeconfig(self.kubeconfig, directory))
            async with Client(transport, user_agent=USER_AGENT) as client:
                try:
                    await delete_created(client, inventory, inventory.list_objects())
                except TimeoutError as error:
                    self._lines.append(str(error))
                for leftovers in await find_leftovers(client):
                    self._lines += self._describe(leftovers)
        remaining = inventory.list_objects()
        if remaining and not self._lines:
            names = ", ".join(str(obj) for obj in remaining)
            self._lines.append(f"these objects remain in the real cluster: {names}")
        return not remaining

    def _describe(self, leftovers: Leftovers) -> list[str]:
        """Returns the lines that name the leftovers of one run, and the kubectl command that deletes them."""
        names = leftovers.names[:MAX_NAMES]
        if len(leftovers.names) > MAX_NAMES:
            names.append("…")
        kubectl = ["kubectl", f"--kubeconfig={self._files[0]}"]
        if len(self._files) > 1:  # the flag takes only one file
            kubectl = ["env", f"KUBECONFIG={os.pathsep.join(map(str, self._files))}", "kubectl"]
        kubectl.append(f"--context={self.kubeconfig['current-context']}")
        arguments = [",".join(leftovers.resources), "--all-namespaces", f"--selector={RUN_LABEL}={leftovers.run_id}"]
        return [
            f"The run {leftovers.run_id} of {leftovers.started} left {', '.join(names)}.",
            "Unless it is still running, remove them:",
            f"  {format_command(*kubectl, 'delete', *arguments)}",
        ]

    def _print(self, config: pytest.Config) -> None:
        reporter = config.pluginmanager.get_plugin("terminalreporter")
        if reporter is not None and self._lines:
            reporter.write_line("")
            reporter.section("leftovers in the real cluster", yellow=True)
            reporter.write_line("\n".join(self._lines))
