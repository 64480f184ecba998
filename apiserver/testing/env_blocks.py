"""The lifetime of `kube.env()`: it begins with the call, and ends with its `with` block or, without one, with its cluster.

It must not wait for the `with` statement. If a test forgot that statement, kubectl would write to the user's own cluster,
and a failure at the end of the test would come too late.

The blocks of all clusters change the same process, so they are undone in the reverse order of their starts. Blocks in two
threads or tasks can overlap without being nested. If the older block were undone at its own end, it would restore the
user's KUBECONFIG while the newer block still runs. So it is undone when the newer block has ended too.
"""

from __future__ import annotations

import threading
from collections.abc import Callable, Iterable
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path

from kvcluster.support.process.loop_thread import LoopThread


@dataclass
class _Redirection:
    """The changes that a block has made to the process."""

    block: EnvBlock
    undo: ExitStack
    has_ended: bool = False


_lock = threading.RLock()
_redirections: list[_Redirection] = []
"""The redirections that have not been undone, oldest first. The last one is in effect, and has not ended."""


class EnvBlock:
    """The result of `kube.env()`. It is in effect as soon as it is created.

    Args:
        thread: The thread of the cluster, which all views of that cluster share.
        redirect: Changes the process, adds the reverse changes to the stack, and returns the path of the kubeconfig.
    """

    def __init__(self, thread: LoopThread, redirect: Callable[[ExitStack], Path]) -> None:
        self.thread = thread
        self.is_entered = False
        self._redirect = redirect
        self._begin()

    def _begin(self) -> None:
        with _lock, ExitStack() as undo:
            self._kubeconfig = self._redirect(undo)
            _redirections.append(_Redirection(self, undo.pop_all()))

    def __enter__(self) -> Path:
        with _lock:
            # In `a, b = one.env(), other.env()` and then `with a:`, the block must lead to the first cluster.
            if not _redirections or _redirections[-1].block is not self:
                self._begin()
            self.is_entered = True
            return self._kubeconfig

    def __exit__(self, *_: object) -> None:
        end_env_blocks([self])


def list_unentered_blocks(thread: LoopThread) -> list[EnvBlock]:
    """Returns the blocks of a cluster that no `with` statement will end."""
    with _lock:
        blocks = [redirection.block for redirection in _redirections]
    return [block for block in blocks if block.thread is thread and not block.is_entered]


def end_env_blocks(blocks: Iterable[EnvBlock]) -> None:
    """Ends blocks, and undoes all changes that no newer block depends on."""
    ending = set(blocks)
    with _lock:
        for redirection in _redirections:
            if redirection.block in ending:
                redirection.has_ended = True
        while _redirections and _redirections[-1].has_ended:
            _redirections.pop().undo.close()
