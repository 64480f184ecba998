"""Prints the members of a cluster and its timeline, as a table or as JSON, once or continuously.

Upstream: `etcdctl endpoint status`.
"""

from __future__ import annotations

import asyncio
import json
import time
from collections import deque
from collections.abc import AsyncIterator, Mapping, Sequence
from pathlib import Path
from typing import Any, NamedTuple

lazy import rich.box
lazy import rich.console
lazy import rich.live
lazy import rich.table
lazy import rich.text

from kvcluster.cluster import ClusterError, MemberStatus, ProcessCluster
from kvcluster.cluster.status.logs import LogReader
from kvcluster.cluster.status.members import describe_alarms, describe_down_members, describe_lost_quorum
from kvcluster.cluster.status.timeline import Timeline, TimelineEvent
from kvcluster.errors import NoLeaderError
from kvcluster.links import Links
from kvcluster.support.terminal import echo, new_console

REFRESH_S = 0.5
"""Half of a default election timeout, so that an election is visible. Each refresh queries every member."""
MAX_LIVE_EVENTS = 100
"""The maximum number of events below a live table. The newest are shown, as many as fit into the terminal.

The value is more than the height of a usual terminal.
"""
SHOWN_IN_STATE = ("the process exited", "the process is paused", NoLeaderError.message)
"""Errors that the STATE column already shows, so they need no line below the table."""
_STYLES = {"leader": "bold green", "follower": "green", "learner": "yellow"}


class Update(NamedTuple):
    """The status of a cluster, with the events since the previous update."""

    rows: list[MemberStatus]
    links: Links | None
    events: list[TimelineEvent]


def _to_json(update: Update, *, with_timeline: bool) -> str:
    """Encodes the rows as a JSON list, or with the events as an object. IDs are hexadecimal, as in etcdctl."""
    members = [{**row._asdict(), "id": f"{row.id:x}", "leader": f"{row.leader:x}"} for row in update.rows]
    events = [event._asdict() for event in update.events]
    return json.dumps({"members": members, "timeline": events} if with_timeline else members)


def _format_event(event: TimelineEvent) -> str:
    return f"{time.strftime('%H:%M:%S', time.localtime(event.time_s))} {event.message}"


def _draw(rows: Sequence[MemberStatus], links: Links | None) -> rich.console.Group:
    """Renders a table that fits into 80 columns, and a line for each error, alarm and fault."""
    table = rich.table.Table(box=rich.box.SIMPLE_HEAD, pad_edge=False)
    for column in ("MEMBER", "STATE", "TERM", "REVISION", "LAG", "SIZE", "URL"):
        table.add_column(
            column, no_wrap=True, justify="right" if column in ("TERM", "REVISION", "LAG", "SIZE") else "left"
        )
    for row in rows:
        numbers = [f"{row.term}", f"{row.revision}", f"{row.lag}", f"{row.db_size_bytes / 1024:,.0f} kB"]
        state = rich.text.Text(row.state, _STYLES.get(row.state, "red"))
        table.add_row(row.name, state, *(numbers if row.id else [""] * 4), row.url)
    problems = [f"{row.name}: {row.error}" for row in rows if row.error and row.error not in SHOWN_IN_STATE]
    problems += describe_alarms(rows)
    return rich.console.Group(
        table, *map(rich.text.Text, problems + (_describe_faults(links) if links else []) + describe_quorum(rows))
    )


def describe_quorum(rows: Sequence[MemberStatus]) -> list[str]:
    """Explains what fails without a quorum or a leader. Returns no lines if the cluster has both."""
    if any(row.state == "unknown" for row in rows):  # they respond, and may have a leader
        return []
    no_quorum = describe_lost_quorum(rows)
    if not no_quorum and any(row.leader for row in rows):
        return []
    cause = no_quorum or "no leader: the members are electing one, or cannot reach each other"
    if len(describe_down_members(rows)) == len(rows):
        return [cause, "Meanwhile, all requests fail, because no member responds."]
    if any("CORRUPT" in row.alarms for row in rows):  # the line of the alarm says that all reads are rejected
        return [cause]
    return [
        cause,
        "Meanwhile, writes, leases, locks and ordinary reads fail.",
        "Serializable reads still work, but may be stale: etcdctl get --consistency=s KEY",
        "A member that has had no leader since its start does not serve those reads either.",
    ]


def _describe_faults(links: Links) -> list[str]:
    lines = []
    if links.find_cuts():
        lines.append("partition: " + " | ".join(", ".join(group) for group in links.groups))
    lines += [f"messages from and to {name} arrive {s * 1000:g} ms later" for name, s in links.delays_s.items() if s]
    return lines + [
        f"{fraction:.0%} of the messages from and to {name} are lost"
        for name, fraction in links.losses.items()
        if fraction
    ]


async def _poll(cluster: ProcessCluster) -> AsyncIterator[Update]:
    """Yields an update every REFRESH_S. The first has all past events."""
    timeline, reader = Timeline(), LogReader()
    while True:
        rows, links = await cluster.status(), cluster.faults.links
        timeline.add_log_lines(reader.read(cluster.log_files))
        timeline.add_status(time.time(), rows, _describe_faults(links) if links else [])
        yield Update(rows, links, timeline.pop_events())
        await asyncio.sleep(REFRESH_S)


def _print(update: Update) -> None:
    """Prints the table, and the events below it."""
    console = new_console()
    if not console.is_terminal:
        console = new_console(width=200)  # wide enough that nothing is cut in a file or pipe
    console.print(_draw(update.rows, update.links))
    _print_events(update.events)


def _print_events(events: Sequence[TimelineEvent]) -> None:
    for event in events:
        echo(_format_event(event), flush=True)


async def show_status(cluster: ProcessCluster, *, as_json: bool, with_timeline: bool = False) -> list[MemberStatus]:
    """Prints the status of the cluster, and returns it."""
    update = await anext(_poll(cluster)) if with_timeline else Update(await cluster.status(), cluster.faults.links, [])
    if as_json:
        echo(_to_json(update, with_timeline=with_timeline))
    else:
        _print(update)
    return update.rows


def show_past_timeline(log_files: Mapping[str, Path], *, as_json: bool) -> None:
    """Prints the timeline of a cluster that was stopped, from its logs."""
    timeline = Timeline()
    timeline.add_log_lines(LogReader().read(log_files))
    if as_json:
        echo(_to_json(Update([], None, timeline.pop_events()), with_timeline=True))
    else:
        _print_events(timeline.pop_events())


async def watch_status(cluster: ProcessCluster, *, as_json: bool, with_timeline: bool) -> None:
    """Refreshes the table and the timeline until the cluster is stopped.

    A file or pipe gets the table once, and then a line for each event. With `as_json`, each change is one line, which
    has the new events only `with_timeline`.
    """
    try:
        await _show_updates(_poll(cluster), as_json=as_json, with_timeline=with_timeline)
    except ClusterError, FileNotFoundError:
        await asyncio.sleep(REFRESH_S)  # `down` removes the list of members last
        if cluster.members:
            raise
        if not as_json:
            echo("the cluster was stopped")


async def _show_updates(updates: AsyncIterator[Update], *, as_json: bool, with_timeline: bool) -> None:
    console = new_console()
    if as_json:
        known_rows = None
        async for update in updates:
            if update.rows != known_rows or (with_timeline and update.events):
                echo(_to_json(update, with_timeline=with_timeline), flush=True)
            known_rows = update.rows
    elif console.is_terminal and not console.is_dumb_terminal:
        await _show_live(console, updates)
    else:
        _print(await anext(updates))
        async for update in updates:
            _print_events(update.events)


async def _show_live(console: Any, updates: AsyncIterator[Update]) -> None:
    lines: deque[rich.text.Text] = deque(maxlen=MAX_LIVE_EVENTS)
    with rich.live.Live(console=console, auto_refresh=False) as live:
        async for update in updates:
            lines += [
                rich.text.Text(_format_event(event), no_wrap=True, overflow="ellipsis") for event in update.events
            ]
            table = _draw(update.rows, update.links)
            free_lines = max(console.height - len(console.render_lines(table)) - 1, 1)
            live.update(rich.console.Group(table, *list(lines)[-free_lines:]), refresh=True)
