"""The rule by which long work, such as a list of thousands of objects, shares the event loop with short requests.

A write needs about 15 turns of the event loop. If each turn also ran a step of a list, the write would wait for 15 steps.
So between two steps, the list sits out turns until the waiting requests have finished:

    step ▸ turn turn turn … turn ▸ step ▸ turn turn turn ▸ step
           a write is served              nothing is waiting

Under a flood, requests are always waiting. So each step earns them a credit, which they use up as they finish. Without
credit they get only single turns, and the list keeps about half of the server. The rule only counts; it reads no clock.

Sending a chunk is a step too. Large chunks are cheaper, but a request waits for the whole chunk. So chunks stay small only
beside a few requests: a list that is alone delays nobody, and under a flood, requests mostly wait for each other.
A list response always begins with a small chunk, because a request may be about to arrive. The limit on the size then doubles
with each chunk (http/encoding/chunked_lists.py). The initial events of a watch do not begin in this way.

The building of an OpenAPI document follows the same rule as a list.

Upstream: none; Go's scheduler preempts a long request.
"""

from __future__ import annotations

from kvcluster.support.timing import unpatched

QUIET_TURNS = 3
"""The number of turns in a row without a waiting request, after which the long work continues.

A request needs that many from the socket to the pipeline, and its response as many on the way back.
"""
MAX_TURNS = 24
"""The most turns between two steps. They are enough for a write, unless it waits for the store or for a webhook."""
MIN_CREDIT, MAX_CREDIT = 0.5, 4.0
"""The credit, in steps, from which requests get more than one turn, and the most that is saved up for them.

Because of the minimum, the few initial events of a small watch do not make it wait for other requests.
"""
OVERDRAFT = 1.0
"""The debt, in steps, at which the turns end although requests are waiting. It lets the last response reach its socket."""
MAX_DEBT = 32.0
"""The most steps for which the long work keeps its priority after a flood has ended."""
MAX_STEPS_PER_TURN = 6
"""The most steps that `finish_step` lets run in a row. Under a flood, a turn takes as long as many steps."""
REQUEST_STEPS, OBJECT_BYTES_PER_STEP, MAX_REQUEST_STEPS = 0.6, 4096, 2.0
"""The cost of a request, in steps: a fixed part, a part that grows with its response, and the limit of their sum.

A step takes about 2 ms on the host of the benchmarks, a patch of a Lease 1.5 ms, and a write of a pod of 5 KB 3.6 ms.
"""
STEP_CHUNK_BYTES = 96 * 1024
"""The size of a small chunk. The host of the benchmarks joins, encrypts and sends that much JSON in about one step."""
SMALL_CHUNKS = 256
"""The number of small chunks that follow a request, because its client will probably send another. They take half a second."""
FLOOD_REQUESTS = 6
"""The number of waiting requests from which chunks are large again. Serving that many takes as long as a large chunk.

With 12, eight busy writers made a watch-list 2.5 times as long. With 4, a write every 5 ms counted as a flood too often.
"""
FLOOD_RESPONSES = 16
"""The number of responses between two steps from which chunks are large again.

Lists and watches never count as waiting, so only their responses show a flood of them, such as that after a restart. The
value is twice the number of requests that the most credit pays for, so a steady stream of writes does not reach it.
"""


class LongWork:
    """Decides when the long work of one server continues. The pipeline reports the requests to it.

    Attributes:
        waiting_requests: The number of short requests that have begun and have no response yet.
        paused_tasks: The number of tasks that are in `give_way`.
    """

    __slots__ = ("waiting_requests", "_credit", "_steps_in_turn", "_small_chunks_left", "_responses", "paused_tasks")

    def __init__(self) -> None:
        self.waiting_requests = 0
        self.paused_tasks = 0
        self._credit = 0.0  # in steps; negative if requests have had more than their share
        self._steps_in_turn = 0.0
        self._small_chunks_left = 0
        self._responses = 0

    def count_response(self, size_bytes: int) -> None:
        """Charges a request to the credit. Call it if the request has finished while there were `paused_tasks`."""
        cost = min(REQUEST_STEPS + size_bytes / OBJECT_BYTES_PER_STEP, MAX_REQUEST_STEPS)
        self._credit = max(self._credit - cost, -MAX_DEBT)
        self._small_chunks_left = SMALL_CHUNKS
        self._responses += 1

    def choose_chunk_bytes(self, usual_bytes: int) -> int:
        """Returns the size of the next chunk of a response, which is at most `usual_bytes`. Call it once for each chunk."""
        if self.waiting_requests >= FLOOD_REQUESTS:
            return usual_bytes
        if self.waiting_requests:
            self._small_chunks_left = SMALL_CHUNKS
        if not self._small_chunks_left:
            return usual_bytes
        self._small_chunks_left -= 1
        return min(usual_bytes, STEP_CHUNK_BYTES)

    def count_chunk(self, size_bytes: int) -> None:
        """Records a chunk by its size, so that a large chunk earns the waiting requests more credit than a small one."""
        self.count_step(size_bytes / STEP_CHUNK_BYTES)

    def count_step(self, share: float = 1.0) -> None:
        """Records a step, or a share of one. It is for code that produces chunks, whose sender calls `give_way`."""
        self._credit = min(self._credit + share, MAX_CREDIT)

    async def finish_step(self, share: float = 1.0) -> None:
        """Records a step that has sent nothing, or a share of one, and gives way. Under a flood, several steps share a turn."""
        self.count_step(share)
        self._steps_in_turn += share
        if self._credit >= MIN_CREDIT or self._steps_in_turn >= MAX_STEPS_PER_TURN:
            await self.give_way()

    async def give_way(self) -> None:
        """Lets the waiting requests finish, as far as the credit allows. It always yields to the event loop."""
        self._steps_in_turn = 0
        self.paused_tasks += 1
        responses_before = self._responses
        try:
            if self._credit < MIN_CREDIT:
                await unpatched.sleep(0)
                return
            quiet_turns = 0
            for _ in range(MAX_TURNS):
                await unpatched.sleep(0)
                quiet_turns = 0 if self.waiting_requests else quiet_turns + 1
                if quiet_turns == QUIET_TURNS or self._credit < -OVERDRAFT:
                    break
            self._credit = min(self._credit, 0.0)
        finally:
            self.paused_tasks -= 1
            if self._responses - responses_before >= FLOOD_RESPONSES:
                self._small_chunks_left = 0
