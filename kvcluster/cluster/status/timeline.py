"""The timeline of a cluster of processes: its elections, lost peers, membership changes and alarms.

Most events come from the members' logs (kvcluster/server/event_log.py), so they have exact times and include the past.
A member cannot log that it was killed or paused. Such events come from comparing one status with the next.
"""

from __future__ import annotations

import re
from collections import deque
from collections.abc import Iterable, Sequence
from typing import NamedTuple

from kvcluster.cluster.status.logs import LogLine
from kvcluster.cluster.status.members import MemberStatus

MAX_EVENTS = 1000
"""The maximum number of events to keep. The oldest are dropped.

That is many screens, so it only bounds the memory for a cluster that keeps failing.
"""
MIN_OUTAGE_S = 0.2
"""A shorter time without a leader is not reported: the members measure it in ticks of 0.1 s, by default."""

_STARTED = re.compile(r"started as member (\w+) ")
_ELECTED = re.compile(r"became leader at term (\d+)")
_LEADER_FOUND = re.compile(r"elected leader \S+ at term (\d+)")
_LEADER_LOST = re.compile(r"(lost leader \S+|stepped down) at term (\d+)(.*), last heard ([\d.]+) s ago")
_SNAPSHOT = re.compile(r"received a snapshot ")
_LEADER_ONLY = re.compile(r"(lost|regained) peer |(added|promoted|updated|removed) member |alarm ")
"""Messages that several members log. The timeline has only those of the leader."""
_MEMBER_ID = re.compile(r"\bmember ([0-9a-f]+)\b")
_PROCESS_EVENTS = {"exited": "exited", "paused": "was paused", "no response": "does not respond"}


class TimelineEvent(NamedTuple):
    """An event, at a Unix time."""

    time_s: float
    message: str


class Timeline:
    """Builds a timeline from log lines and status rows. Before adding a status, add the log lines that precede it."""

    def __init__(self) -> None:
        self._events: deque[TimelineEvent] = deque(maxlen=MAX_EVENTS)
        self._names: dict[str, str] = {}
        """Member names by hexadecimal ID."""
        self._leader, self._term = "", 0
        self._last_contact_s = 0.0
        """The last time at which the leader is known to have reached a member that then lost it; otherwise 0."""
        self._states: dict[str, str] = {}
        self._faults: Sequence[str] = ()
        self._status_s = 0.0
        """The time of the previous status, or 0."""

    def pop_events(self) -> list[TimelineEvent]:
        """Removes and returns the events so far, oldest first. Known member IDs are replaced by names."""
        events = sorted(self._events, key=lambda event: event.time_s)
        self._events.clear()
        return [
            TimelineEvent(time_s, _MEMBER_ID.sub(lambda match: self._names.get(match[1], match[0]), message))
            for time_s, message in events
        ]

    def add_log_lines(self, lines: Iterable[LogLine]) -> None:
        """Adds the events among the lines, which must be sorted by time."""
        for time_s, member, _, message in lines:
            event = message.removeprefix(member).lstrip(": ")
            if match := _STARTED.match(event):
                self._names[match[1]] = member
                self._add(time_s, f"{member} started")
                if member == self._leader:
                    self._leader = ""
            elif (match := _LEADER_FOUND.match(event)) and int(match[1]) == self._term:
                self._last_contact_s = 0.0
            elif match := _ELECTED.match(event):
                self._add_election(time_s, member, int(match[1]))
            elif match := _LEADER_LOST.match(event):
                change, term, reason, silence_s = match[1], int(match[2]), match[3], float(match[4])
                if term == self._term:
                    self._last_contact_s = max(self._last_contact_s, time_s - silence_s)
                if reason or silence_s >= MIN_OUTAGE_S:  # otherwise the leadership was transferred
                    self._add(time_s, f"{member} {change} in term {term}{reason}")
            elif _SNAPSHOT.match(event) or (member == self._leader and _LEADER_ONLY.match(event)):
                self._add(time_s, event if event.startswith("alarm") else message)

    def add_status(self, time_s: float, rows: Sequence[MemberStatus], faults: Sequence[str]) -> None:
        """Adds the changes of processes and network faults since the last call, and a leader that no log shows.

        A change gets the time of the last call, so that it comes before its effects in the logs.
        """
        if self._status_s and faults != self._faults:
            self._add(self._status_s, "; ".join(faults) or "the network was healed")
        for row in rows:
            before = self._states.get(row.name, row.state)
            if row.state != before and row.state in _PROCESS_EVENTS and before != "exited":
                self._add(self._status_s, f"{row.name} {_PROCESS_EVENTS[row.state]}")
            elif before == "paused" and row.state != "paused":
                self._add(self._status_s, f"{row.name} was resumed")
            if row.is_leader:  # with --log-level=warn, for example
                self._add_election(time_s, row.name, row.term)
        self._states = {row.name: row.state for row in rows}
        self._faults, self._status_s = faults, time_s

    def _add(self, time_s: float, message: str) -> None:
        self._events.append(TimelineEvent(time_s, message))

    def _add_election(self, time_s: float, leader: str, term: int) -> None:
        if (leader, term) == (self._leader, self._term) or term < self._term:
            return
        outage_s = time_s - self._last_contact_s if self._last_contact_s else 0.0
        outage = f", after {outage_s:.1f} s without one" if outage_s >= MIN_OUTAGE_S else ""
        self._add(time_s, f"{leader} became leader in term {term}{outage}")
        self._leader, self._term, self._last_contact_s = leader, term, 0.0
