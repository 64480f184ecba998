"""ClusterCalls: lets each call of a test see the effects of the calls before it (docs/reference/clock.md).

a call arrives ──▶ the components react ──▶ the pods follow a late rule ──▶ "auto" skips for a repeated read ──▶ the call
"""

from __future__ import annotations

from contextlib import suppress
from time import thread_time

from apiserver.testing.local_backend.cluster_time import ClusterTime
from apiserver.testing.local_backend.planes import Planes
from apiserver.testing.method_marks import Effect, find_effect
from kvcluster.support.concurrency.loop_thread import Call
from kvcluster.support.timing import unpatched
from kvcluster.virtual_time.virtual_clock import MAX_PASSING_BUSY_S

QUIET_TURNS = 40
"""In the caller's own event loop, the components are at rest after this many turns without a write.

Such a loop does not tell when it is idle. From one controller's write to that of the next, far fewer turns pass.
"""
MAX_LATE_RULE_S = 1.5
"""How long a call waits for the brief steps that a late rule has caused. It is more than one brief step can take."""
POLL_S = 0.005
MAX_POLL_SKIP_S = 0.5
"""The real time for which a repeated read lets an "auto" clock skip. It exceeds the clients' default time to react."""
MAX_READS = 1_000
"""The different reads that are remembered. A loop with more of them is not recognized as polling."""
_NEUTRAL = ("now_s", "history")
"""The methods that neither are a poll nor end one."""


class ClusterCalls:
    """The `CallHooks` of a fake cluster."""

    def __init__(self, time: ClusterTime, planes: Planes) -> None:
        self._clock = time.virtual_clock
        self._planes = planes
        self._is_restless = False
        self._batch_spec = ""
        self._batch_names: set[str] = set()
        self._reads: set[str] = set()  # since the last call that was no read

    async def before_call(self, call: Call) -> None:
        clock = self._clock
        if clock is not None and clock.mode == "manual":
            await clock.wait_at_rest(call.is_creator_blocked)
            return
        self._forget_clients()
        if self._continues_batch(call):
            return
        await self.wait_at_rest(waits_for_users=call.is_creator_blocked)
        await self._follow_late_rules()
        if clock is not None and clock.skips_on_demand and self._is_repeated_read(call):
            # The skip precedes the read. After the last read of a loop, nobody waits any more.
            with suppress(TimeoutError):
                await clock.settle(timeout_s=MAX_POLL_SKIP_S, waits_for_clients=False)

    def after_call(self) -> None:
        self._forget_clients()

    def _continues_batch(self, call: Call) -> bool:
        """Returns whether a call creates one more equal pod. A loop of such calls saves a tenth of its time if it does not rest.

        Equal pods are scheduled in the order of their creation. `create` shows a reaction to an earlier one only if that
        frees its name or a quota.
        """
        name, spec = _describe_new_pod(call)
        plane = self._planes.latest
        is_equal = bool(spec) and spec == self._batch_spec and name not in self._batch_names
        continues = is_equal and plane is not None and not plane.server.registry.peek_all("resourcequotas")
        if not continues:
            self._batch_spec, self._batch_names = spec, set()
        if name:
            self._batch_names.add(name)
        return continues

    def _forget_clients(self) -> None:
        if self._clock is not None:
            self._clock.loop.clock_records.parking.has_client_asked = False

    async def wait_at_rest(self, *, waits_for_users: bool = False) -> None:
        """Lets the components react, without waiting for a timer. Beside a cluster that never rests, it waits only once."""
        if self._clock is not None:
            await self._clock.wait_at_rest(waits_for_users)
            return
        plane = self._planes.latest
        if plane is None:
            return
        deadline_s = thread_time() + (0.0 if self._is_restless else MAX_PASSING_BUSY_S)
        registry = plane.server.registry
        revision, quiet_turns = registry.observed_revision, 0
        while quiet_turns < QUIET_TURNS:
            await unpatched.sleep(0)
            quiet_turns += 1
            if registry.observed_revision != revision:
                if thread_time() >= deadline_s:
                    self._is_restless = True
                    return
                revision, quiet_turns = registry.observed_revision, 0
        self._is_restless = False

    async def _follow_late_rules(self) -> None:
        """Waits for the brief steps of the pods that were running when they got a rule, such as the stop of a container."""
        fleet = None if self._planes.latest is None else self._planes.latest.builtin.fleet
        if fleet is None or not fleet.rules.late_pods:
            return
        uids, fleet.rules.late_pods = fleet.rules.late_pods, set()
        deadline_s = unpatched.monotonic() + MAX_LATE_RULE_S
        while any(map(fleet.has_brief_step, uids)) and unpatched.monotonic() < deadline_s:
            await unpatched.sleep(POLL_S)
            await self.wait_at_rest()

    def _is_repeated_read(self, call: Call) -> bool:
        name = getattr(call.function, "__name__", "")
        if name in _NEUTRAL:
            return False
        if find_effect(call.function) is not Effect.READS or name == "settle":
            self._reads.clear()
            return False
        read = repr((name, call.arguments, call.options))
        if read in self._reads:
            return True
        if len(self._reads) < MAX_READS:
            self._reads.add(read)
        return False


def _describe_new_pod(call: Call) -> tuple[str, str]:
    """Returns the name and the spec of the one pod that a call creates, as strings; empty ones for any other call."""
    match getattr(call.function, "__name__", ""), call.arguments:
        case "create", (*_, {"kind": "Pod", "metadata": {**metadata}, "spec": spec}):
            return str(metadata.get("name") or ""), repr(spec)
    return "", ""
