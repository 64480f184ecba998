"""A pool of workers: processes that run one function, exchange messages with this process, and exit with it.

    this process ──lifeline──▶ fork server ──fork──▶ worker, worker, …
         └────────────── a connection to each worker ──────────────┘

The fork server is a `Child` that has imported the function's module, so a worker starts in milliseconds. It kills its
workers when the lifeline closes. A pool needs a Unix system.

`multiprocessing` has a fork server too. But that one imports files from the working directory, runs the user's main
script again in each worker, and is configured for the whole process.
"""

from __future__ import annotations

import asyncio
import os
import pickle
import signal
import socket
import sys
import threading
import traceback
from collections.abc import Callable, Sequence
from contextlib import ExitStack, suppress
from importlib import import_module
from typing import Any, NoReturn

from kvcluster.support.process.child import Child
from kvcluster.support.process.interpreter import python_command

_LINE_BYTES = 32
"""More than any request to the fork server, or response, has. Only one is on its way at a time, so one read returns it."""


class Connection:
    """One end of the connection between a worker and its parent. A message is any object that can be pickled."""

    def __init__(self, end: socket.socket) -> None:
        self._socket = end
        self._incoming = end.makefile("rb")

    def send(self, message: object) -> None:
        """Sends a message. Does nothing if the other end has exited."""
        with suppress(OSError):
            self._socket.sendall(pickle.dumps(message))

    def receive(self) -> Any:
        """Blocks until the next message has arrived, and returns it. Raises EOFError if the other end has exited."""
        try:
            return pickle.load(self._incoming)
        except (OSError, pickle.UnpicklingError) as cause:  # the latter: it has exited within a message
            raise EOFError from cause

    def receive_in_thread(self, on_message: Callable[[Any], object], on_eof: Callable[[], object]) -> None:
        """Calls `on_message` in this event loop for each message, and `on_eof` when the other end has exited.

        It uses a thread, because a message may be larger than the socket's buffer, and waiting for the rest would block
        the loop.
        """
        loop = asyncio.get_running_loop()

        def receive() -> None:
            with suppress(RuntimeError), self._incoming:  # RuntimeError: the loop is closed, and needs no message
                try:
                    while True:
                        loop.call_soon_threadsafe(on_message, self.receive())
                except EOFError:
                    loop.call_soon_threadsafe(on_eof)

        threading.Thread(target=receive, daemon=True, name="connection of a worker").start()


class WorkerProcess:
    """A worker, as its parent sees it. Call `kill` in the end, also if the worker has exited by itself."""

    def __init__(self, pid: int, connection: Connection, kill: Callable[[], int]) -> None:
        self.pid = pid
        self.connection = connection
        self._kill = kill
        self._exit_code: int | None = None

    def kill(self) -> int:
        """Kills the worker if it is running, and returns its exit code, which is -N after signal N. Idempotent."""
        if self._exit_code is None:
            self._exit_code = self._kill()
        return self._exit_code


class WorkerPool:
    """Starts workers. The fork server starts with the first worker, and stays until this process exits.

    Workers ignore SIGHUP, SIGINT and SIGTERM: their parent decides when they stop, so that it can collect their results.

    Args:
        preloaded: The names of the modules that the fork server imports for all workers.
    """

    def __init__(self, preloaded: Sequence[str]) -> None:
        self._command = python_command(__name__, *preloaded)
        self._server: _ForkServer | None = None
        self._lock = threading.Lock()

    def start_worker(self, function: Callable[..., object], *arguments: object) -> WorkerProcess:
        """Starts a worker that calls `function(connection, *arguments)`, with this process's environment and directory.

        The function and the arguments must be picklable. The first call blocks while the fork server imports its modules.

        Raises:
            OSError: The worker cannot be started.
        """
        with self._lock:
            worker = self._fork()
        worker.connection.send((dict(os.environ), os.getcwd(), function, arguments))
        return worker

    def _fork(self) -> WorkerProcess:
        # A fork of this process must not use the server that it has inherited.
        if self._server is not None and self._server.parent_pid == os.getpid():
            with suppress(OSError):  # the server was killed
                return self._server.fork()
        self._server = _ForkServer(self._command)
        return self._server.fork()


class _ForkServer:
    """The parent's side of a fork server.

    A request is a line with a number, and so is its response. "0", with the descriptor of a socket, forks a worker and
    returns its PID. A PID kills and reaps that worker, and returns its exit code. No worker is reaped before that request,
    so its PID cannot belong to another process.
    """

    def __init__(self, command: Sequence[str]) -> None:
        self._requests, servers_end = socket.socketpair()
        with servers_end:
            self._child = Child([*command, str(servers_end.fileno())], pass_fds=[servers_end.fileno()])
        self.parent_pid = os.getpid()
        self._lock = threading.Lock()

    def __del__(self) -> None:
        self._requests.close()

    def fork(self) -> WorkerProcess:
        own_end, workers_end = socket.socketpair()
        with workers_end, ExitStack() as on_error:
            on_error.enter_context(own_end)
            pid = self._request(0, [workers_end.fileno()])
            on_error.pop_all()

        def kill() -> int:
            with own_end:
                try:
                    return self._request(pid, [])
                except OSError:  # without its server, the worker exits when its connection ends
                    with suppress(OSError):
                        own_end.shutdown(socket.SHUT_RDWR)
                    return -signal.SIGKILL

        return WorkerProcess(pid, Connection(own_end), kill)

    def _request(self, number: int, descriptors: list[int]) -> int:
        with self._lock:
            socket.send_fds(self._requests, [b"%d\n" % number], descriptors)
            response = self._requests.recv(_LINE_BYTES)
        if not response:
            raise ChildProcessError(f"the fork server of the workers exited with code {self._child.join()}")
        return int(response)


# -- in the fork server and in the workers ------------------------------------------------------------------------------


def _serve_forks(requests: socket.socket) -> None:
    """Serves the requests of `_ForkServer` until the parent is gone. It has only one thread, so a fork is safe."""
    workers: set[int] = set()
    try:
        while True:
            request, descriptors, _, _ = socket.recv_fds(requests, _LINE_BYTES, 1)
            if not request:
                return
            if descriptors:
                with socket.socket(fileno=descriptors[0]) as end:
                    result = os.fork()
                    if result == 0:
                        requests.close()
                        _run_worker(Connection(end))
                workers.add(result)
            else:
                workers.remove(pid := int(request))
                os.kill(pid, signal.SIGKILL)
                result = os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1])
            requests.sendall(b"%d\n" % result)
    except ConnectionError:
        pass  # the parent was killed during a request
    finally:
        for pid in workers:
            os.kill(pid, signal.SIGKILL)


def _run_worker(connection: Connection) -> NoReturn:
    code = 1
    try:
        environment, directory, function, arguments = connection.receive()
        os.environ.clear()
        os.environ.update(environment)
        os.chdir(directory)
        function(connection, *arguments)
        code = 0
    except EOFError:
        pass  # the parent is gone
    except BaseException:
        traceback.print_exc()
    finally:
        os._exit(code)  # a fork must never return into the loop of the server


def _main(arguments: Sequence[str]) -> None:
    if hasattr(signal, "SIGHUP"):  # not on Windows
        signal.signal(signal.SIGHUP, signal.SIG_IGN)
    signal.signal(signal.SIGINT, signal.SIG_IGN)
    signal.signal(signal.SIGTERM, signal.SIG_IGN)
    *preloaded, descriptor = arguments
    for module in preloaded:
        import_module(module)
    with socket.socket(fileno=int(descriptor)) as requests:
        _serve_forks(requests)


if __name__ == "__main__":
    _main(sys.argv[1:])
