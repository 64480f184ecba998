"""The simulated network: drops, delays, duplicates and reorders messages, and cuts links, deterministically.

Messages are encoded as for sockets, so the codec is tested too. Time is counted in steps of the simulation. Delays vary, so
messages overtake each other. A cut affects one direction; a partition consists of several cuts. Messages in flight when a link is
cut still arrive, which is what makes former leaders dangerous.

A slow link has a queue, like a socket: a message waits until those before it are sent. A snapshot can take many steps on
any link, as that of a large store does. That is no fault, so it continues after all faults are healed.

It never duplicates a forwarded proposal: raft cannot recognize a duplicate, so it would be applied twice. Transports over streams
do not duplicate messages either.

Upstream: the network of etcd-io/raft's package rafttest.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from heapq import heapify, heappop, heappush
from random import Random

from kvcluster.member import PeerMessage, decode_peer_message, encode_peer_message
from kvcluster.raft import Message, MessageType


@dataclass(frozen=True, kw_only=True)
class NetworkOptions:
    """Fault rates and delays. Probabilities are per message. Messages beyond `max_in_flight` in total are dropped.

    A snapshot blocks its link for `snapshot_steps`.
    """

    drop: float = 0.05
    duplicate: float = 0.03
    straggle: float = 0.05
    max_delay_steps: int = 3
    max_straggle_steps: int = 60
    max_in_flight: int = 5000
    snapshot_steps: int = 0


class Network:
    """The network between hosts, which are identified by ID. `send` adds messages, and `deliver` yields them."""

    def __init__(self, random: Random, options: NetworkOptions) -> None:
        self._random = random
        self._options = options
        self._in_flight: list[tuple[int, int, int, bytes]] = []  # heap of (due step, order of sending, port, bytes)
        self._order = 0
        self._delays = range(1, options.max_delay_steps + 1)
        self._long_delays = range(1, options.max_straggle_steps + 1)
        self._cut: dict[tuple[int, int], bool] = {}
        self._bytes_per_step: dict[tuple[int, int], int] = {}
        self._busy_until: dict[tuple[int, int], float] = {}
        self._is_healed = False
        self.sent = 0
        self.dropped = 0

    def send(self, now: int, messages: Sequence[PeerMessage]) -> None:
        """Sends messages at step `now`; each arrives later, perhaps twice, perhaps never."""
        for message in messages:
            self.send_over(now, (message.sender, message.to), message.to, message)

    def send_over(self, now: int, link: tuple[int, int], port: int, message: PeerMessage) -> None:
        """Sends a message over the link between two hosts. `deliver_with_ports` yields it together with `port`."""
        self.sent += 1
        if not self._is_healed and self._is_lost(link):
            self.dropped += 1
            return
        data = encode_peer_message(message)
        sent_at = self._transmit(now, link, message, len(data))
        self._push(sent_at + self._delay_steps(), port, data)
        is_proposal = isinstance(message, Message) and message.type is MessageType.PROP
        if not (self._is_healed or is_proposal) and self._random.random() < self._options.duplicate:
            self._push(sent_at + self._delay_steps(), port, data)

    def _transmit(self, now: int, link: tuple[int, int], message: PeerMessage, size_bytes: int) -> int:
        """Queues a message on its link. Returns the step in which its last byte is sent."""
        end = max(now, self._busy_until.get(link, 0))
        if link in self._bytes_per_step:
            end += size_bytes / self._bytes_per_step[link]
        if isinstance(message, Message) and message.snapshot is not None:
            end += self._options.snapshot_steps
        self._busy_until[link] = end
        return int(end)

    def _is_lost(self, link: tuple[int, int]) -> bool:
        if self._cut.get(link) or len(self._in_flight) >= self._options.max_in_flight:
            return True
        return self._random.random() < self._options.drop

    def _delay_steps(self) -> int:
        if self._is_healed:
            return 1
        is_late = self._random.random() < self._options.straggle
        return self._random.choice(self._long_delays if is_late else self._delays)

    def _push(self, due: int, port: int, data: bytes) -> None:
        self._order += 1
        heappush(self._in_flight, (due, self._order, port, data))

    def deliver(self, now: int) -> Iterable[PeerMessage]:
        """Yields the messages that have arrived by step `now`, in order of arrival."""
        return (message for _, message in self.deliver_with_ports(now))

    def deliver_with_ports(self, now: int) -> Iterable[tuple[int, PeerMessage]]:
        """Yields the port and the message of each arrival by step `now`, in order of arrival."""
        while self._in_flight and self._in_flight[0][0] <= now:
            _, _, port, data = heappop(self._in_flight)
            yield port, decode_peer_message(data)

    def can_connect(self, one: int, other: int) -> bool:
        """Returns whether a connection can be opened, which needs the links in both directions."""
        return not (self._cut.get((one, other)) or self._cut.get((other, one)))

    def cut(self, sender: int, to: int) -> None:
        """Cuts the link from `sender` to `to`."""
        self._cut[sender, to] = True

    def throttle(self, sender: int, to: int, bytes_per_step: int) -> None:
        """Limits the bandwidth of the link from `sender` to `to`."""
        self._bytes_per_step[sender, to] = bytes_per_step

    def heal(self) -> None:
        """Restores all links; lost messages stay lost, and queued ones keep their time of arrival."""
        self._cut.clear()
        self._bytes_per_step.clear()

    def heal_all(self, now: int) -> None:
        """Heals all faults and sets every delay to one step, for the recovery phase of a run."""
        self.heal()
        self._is_healed = True
        # The queue of a slow link was timed with its low bandwidth, which could keep the link slow for the rest of the run.
        latest = now + self._options.snapshot_steps + self._options.max_straggle_steps
        self._in_flight = [(min(due, latest), order, port, data) for due, order, port, data in self._in_flight]
        heapify(self._in_flight)
        self._busy_until = {link: min(end, latest) for link, end in self._busy_until.items()}
