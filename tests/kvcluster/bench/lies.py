"""Makes one random change to the stream of one watcher, and judges whether the stream still keeps the guarantees of a watch.

A ListLiar does the same with one list. The lying proxies of both protocols use this module.
It imports nothing of the load tester, and it knows the honest stream, which the
load tester does not. So it is an independent oracle for the load tester's checks.

    server ─▶ proxy ─▶ Liar.pass_on(message) ─▶ proxy ─▶ watcher          afterward: Liar.has_broken_a_guarantee()
"""

from __future__ import annotations

import asyncio
import copy
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from random import Random
from typing import Any, NamedTuple

Event = Any
"""An event in the form of its protocol. Events are compared with ==, and never modified."""


class Progress(NamedTuple):
    """A progress notification or a bookmark: the promise that all events up to this revision were sent."""

    revision: int


Message = list[Event] | Progress
Forgery = Callable[[Event, Sequence[Event], Random], Event]
"""Returns a changed copy of an event. It also gets the earlier events of the stream, of which there are at least two."""


@dataclass(frozen=True)
class Dialect:
    """What a Liar must know about a protocol.

    Attributes:
        forgeries: The ways to falsify an event, by name.
        inventions: The ways to make up an event that follows the given one.
        item_forgeries: The names of the forgeries that also apply to an item of a list.
    """

    revision_of: Callable[[Event], int]
    forgeries: Mapping[str, Forgery]
    inventions: Mapping[str, Forgery]
    item_forgeries: Sequence[str]

    def changes(self) -> list[str]:
        """Returns the names of all changes."""
        return [*HARMLESS_CHANGES, *STREAM_LIES, *self.forgeries, *self.inventions]

    def list_changes(self) -> list[str]:
        """Returns the names of all changes of a list."""
        return ["nothing", *LIST_LIES, *self.item_forgeries]


HARMLESS_CHANGES = ("nothing", "split", "merge", "true progress")
STREAM_LIES = ("drop", "drop the first", "drop the last", "drop the rest", "duplicate", "repeat an old event", "reorder",
               "progress overtakes", "progress overtakes by far")  # fmt: skip
LIST_LIES = (
    "empty list",
    "missing item",
    "repeated item",
    "future revision",
    "earlier revision",
    "stale item",
    "stale list",
)
_NEED_THE_NEXT_EVENT = ("merge", "reorder", "progress overtakes by far")


class Liar:
    """Changes one stream, which will have `length` events, at a random event."""

    def __init__(self, dialect: Dialect, change: str, length: int, random: Random) -> None:
        self.change = change
        self.has_acted = False
        self._dialect = dialect
        self._random = random
        self._honest: list[Event] = []
        self._delivered: list[Message] = []
        self._held: Event | None = None
        last = length - 2 if change in _NEED_THE_NEXT_EVENT else length - 1
        if change == "drop the first":
            self.position = 0
        elif change == "drop the last" or random.random() < 0.2:  # no later event can reveal a lie at the end
            self.position = last
        else:
            self.position = random.randint(2, last)

    def pass_on(self, message: Message) -> list[Message]:
        """Returns the messages that the watcher receives in the place of one from the server."""
        if isinstance(message, Progress):
            # Behind an event that is held back, the server's own progress would be a second lie.
            output: list[Message] = [message] if self._held is None else []
        else:
            output = []
            untouched: list[Event] = []
            for event in message:
                replacement = self._replace(event)
                self._honest.append(event)
                if replacement is None:
                    untouched.append(event)
                else:
                    output += [untouched, *replacement]
                    untouched = []
            output = [part for part in (*output, untouched) if part]
        self._delivered += output
        return output

    def _replace(self, event: Event) -> list[Message] | None:
        """Returns the messages that replace an event, or None if the event stays in its message."""
        change, earlier = self.change, self._honest
        revision = self._dialect.revision_of(event)
        if self._held is not None:
            held, self._held = self._held, None
            self.has_acted = True
            if change == "merge":
                return [[held, event]]
            if change == "reorder":
                return self._random.choice([[[event, held]], [[event], [held]]])
            return [Progress(revision), [held], [event]]
        if len(earlier) > self.position and change == "drop the rest":
            return []
        if len(earlier) > self.position and change == "split":
            return [[event]]
        if len(earlier) != self.position:
            return None
        if change in _NEED_THE_NEXT_EVENT:
            self._held = event
            return []

        self.has_acted = True
        if change == "nothing":
            return None
        if change == "split":
            return [[event]]
        if change == "true progress":
            return [[event], Progress(revision)]
        if change.startswith("drop"):
            return []
        if change == "duplicate":
            return self._random.choice([[[event, event]], [[event], [event]]])
        if change == "repeat an old event":
            return [[event], [self._random.choice(earlier)]]
        if change == "progress overtakes":
            return [Progress(revision), [event]]
        if change in self._dialect.inventions:
            return [[event], [self._dialect.inventions[change](event, earlier, self._random)]]
        return [[self._dialect.forgeries[change](event, earlier, self._random)]]

    def has_broken_a_guarantee(self) -> bool:
        """Compares the two streams, without regard to which change was made.

        The watcher must have received exactly the server's events, in their order. No event may follow a progress
        notification that has reached its revision.
        """
        events = []
        promised = 0
        for message in self._delivered:
            if isinstance(message, Progress):
                promised = max(promised, message.revision)
            elif any(self._dialect.revision_of(event) <= promised for event in message):
                return True
            else:
                events += message
        return events != self._honest


class Snapshot(NamedTuple):
    """The response to a list. Each item has the form of an event."""

    revision: int
    items: list[Event]


class ListLiar:
    """Changes one list of a run that has `preloaded` keys, one writer, and one reader in a closed loop.

    Until it has acted, each write after the preload waits for a list. So it gets its chance however busy the host is.
    """

    def __init__(self, dialect: Dialect, change: str, preloaded: int, random: Random) -> None:
        self.change = change
        self.has_acted = False
        self.has_lied = False
        self._dialect = dialect
        self._random = random
        self._free_writes = preloaded
        self._honest: list[Snapshot] = []
        self._listed = asyncio.Event()
        # The first list may be that of a watcher.
        self.acts_at_once = not change.startswith("stale") and random.random() < 0.5

    async def hold_write(self) -> None:
        self._free_writes -= 1
        if self._free_writes < 0 and not self.has_acted:
            self._listed.clear()
            await self._listed.wait()

    def pass_on(self, honest: Snapshot) -> Snapshot:
        """Returns the list that the client receives."""
        self._listed.set()
        earlier = self._honest.copy()
        self._honest.append(honest)
        # If the previous list had two changes, the first of them was acknowledged before this list was requested.
        has_past = bool(earlier) and sum(item not in earlier[0].items for item in earlier[-1].items) >= 2
        if self.has_acted or not (has_past or self.acts_at_once):
            return honest
        self.has_acted = True
        changed = self._change(honest, self._honest[0])
        self.has_lied = changed != honest
        return changed

    def _change(self, honest: Snapshot, first: Snapshot) -> Snapshot:
        change, (revision, items) = self.change, honest
        if change == "nothing":
            return honest
        if change == "stale list":
            return first
        if change == "empty list":
            return Snapshot(revision, [])
        if change == "future revision":
            return Snapshot(revision + 1_000_000, items)
        if change == "earlier revision":
            return Snapshot(max(map(self._dialect.revision_of, items)) - 1, items)

        index = self._random.randrange(len(items))
        if change == "missing item":
            replacement = []
        elif change == "repeated item":
            replacement = [items[index], items[index]]
        elif change == "stale item":
            index = self._random.choice([index for index, item in enumerate(items) if item != first.items[index]])
            replacement = [first.items[index]]
        else:
            others = items[:index] + items[index + 1 :]
            replacement = [self._dialect.forgeries[change](items[index], others, self._random)]
        return Snapshot(revision, [*items[:index], *replacement, *items[index + 1 :]])


def forgery(edit: Callable[[Any, Sequence[Any], Random], object]) -> Forgery:
    """Turns a function that modifies an event into one that returns a modified copy."""

    def forge(event: Any, earlier: Sequence[Any], random: Random) -> Any:
        forged = copy.deepcopy(event)
        edit(forged, earlier, random)
        return forged

    return forge


def flip_a_bit(data: bytes, random: Random) -> bytes:
    """Changes the lowest bit of one random byte, so that ASCII stays ASCII."""
    changed = bytearray(data)
    changed[random.randrange(len(data))] ^= 1
    return bytes(changed)
