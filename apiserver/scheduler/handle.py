"""What a plugin may ask of its scheduler.

Upstream: Handle in pkg/scheduler/framework/interface.go.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterable
from contextlib import suppress

from apiserver.client import Client, InformerFactory, TimerClock
from apiserver.scheduler.cache.pod_info import PodInfo, PodKey
from apiserver.scheduler.framework import Code, Status


class Handle:
    """A plugin's access to the scheduler. The plugin's method `start` receives it.

    `allow`, `reject` and `activate` may be called from any thread. Use the rest only in the plugin's methods, tasks and timers.

    Attributes:
        clock: The scheduler's clock, which may be virtual. Set periodic timers on `clock.routine`.
        client: The scheduler's client, for async methods. In `simulate`, its requests fail.
        informers: The scheduler's shared informers. Those that `start` requests are synced before the first decision.

    Example:

        class ManualApproval:
            name = "ManualApproval"

            def start(self, handle):
                self.handle = handle

            def permit(self, state, pod, node_name):
                return wait(timeout_s=600)

            def approve_all(self):
                for pod in self.handle.waiting_pods():
                    self.handle.allow(pod.key)
    """

    def __init__(
        self,
        plugin: str,
        clock: TimerClock,
        client: Client,
        informers: InformerFactory,
        *,
        list_waiting: Callable[[], list[PodInfo]],
        allow: Callable[[PodKey, str], None],
        resolve: Callable[[PodKey, Status], None],
        activate: Callable[[list[PodKey]], None],
    ) -> None:
        self.clock = clock
        self.client = client
        self.informers = informers
        self._plugin = plugin
        self._list_waiting = list_waiting
        self._allow = allow
        self._resolve = resolve
        self._activate = activate
        self._loop = asyncio.get_running_loop()

    def waiting_pods(self) -> list[PodInfo]:
        """Returns the pods that any plugin holds in `permit`, the oldest first. Each has its chosen `node_name`."""
        return self._list_waiting()

    def allow(self, key: PodKey) -> None:
        """Ends this plugin's wait for a pod. The pod is bound once no plugin holds it. Does nothing for other pods.

        Args:
            key: The `key` of the waiting pod.

        Raises:
            TypeError: It is no PodKey.
        """
        self._call(self._allow, _check_key(key), self._plugin)

    def reject(self, key: PodKey, reason: str) -> None:
        """Takes a waiting pod off its node, whichever plugin holds it. Does nothing for other pods.

        Every `unreserve` is called, and the pod waits for this plugin's `events`.

        Args:
            key: The `key` of the waiting pod.
            reason: Appears in the pod's condition and events.

        Raises:
            TypeError: It is no PodKey.
        """
        self._call(self._resolve, _check_key(key), Status(Code.UNSCHEDULABLE, str(reason), self._plugin))

    def activate(self, keys: Iterable[PodKey]) -> None:
        """Retries pending pods at once, without an event or a backoff. Pods that `pre_enqueue` holds are checked again.

        A pod that is being scheduled, or waits in `permit`, is retried after its backoff if that attempt fails.

        Args:
            keys: The keys of the pods. For a pod from an informer, it is `PodInfo(pod).key`. Unknown keys are ignored.

        Raises:
            TypeError: One of them is no PodKey.
        """
        self._call(self._activate, [_check_key(key) for key in keys])

    def _call(self, function: Callable[..., None], *arguments: object) -> None:
        """Calls it at once in the scheduler's loop and in the thread of its plugins, which has that loop too."""
        is_in_scheduler = False
        with suppress(RuntimeError):  # this thread has no loop
            is_in_scheduler = asyncio.get_running_loop() is self._loop
        if is_in_scheduler:
            function(*arguments)
            return
        with suppress(RuntimeError):  # the scheduler has stopped, so no pod waits
            self._loop.call_soon_threadsafe(function, *arguments)


def _check_key(key: object) -> PodKey:
    if not isinstance(key, PodKey):
        raise TypeError(f"expected the `key` of a PodInfo, but got a {type(key).__name__}")
    return key
