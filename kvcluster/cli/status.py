"""Prints the members of a cluster as a table or as JSON, once or continuously.

Upstream: `etcdctl endpoint status`.
"""

from __future__ import annotations

import asyncio
import json
from collections import defaultdict
from collections.abc import Sequence

from rich.box import SIMPLE_HEAD
from rich.console import Group
from rich.live import Live
from rich.table import Table
from rich.text import Text

from kvcluster.cluster import MemberStatus, ProcessCluster, describe_alarms
from kvcluster.errors import NoLeaderError
from kvcluster.links import Links
from kvcluster.terminal import echo, new_console

REFRESH_S = 0.5
SHOWN_IN_STATE = ("the process has exited", "the process is paused", NoLeaderError.message)
"""Errors that the STATE column already shows, so they need no line below the table."""
_STYLES = {"leader": "bold green", "follower": "green", "learner": "yellow"}


def to_json(rows: Sequence[MemberStatus]) -> str:
    """Encodes the rows as JSON. IDs are hexadecimal, as in etcdctl."""
    return json.dumps([{**row._asdict(), "id": f"{row.id:x}", "leader": f"{row.leader:x}"} for row in rows])


def _draw(rows: Sequence[MemberStatus], links: Links | None) -> Group:
    """Renders a table that fits into 80 columns, and a line for each error, alarm and fault."""
    table = Table(box=SIMPLE_HEAD, pad_edge=False)
    for column in ("MEMBER", "STATE", "TERM", "REVISION", "LAG", "SIZE", "URL"):
        table.add_column(
            column, no_wrap=True, justify="right" if column in ("TERM", "REVISION", "LAG", "SIZE") else "left"
        )
    for row in rows:
        numbers = [f"{row.term}", f"{row.revision}", f"{row.lag}", f"{row.db_size_bytes / 1024:,.0f} kB"]
        state = Text(row.state, _STYLES.get(row.state, "red"))
        table.add_row(row.name, state, *(numbers if row.id else [""] * 4), row.url)
    problems = [f"{row.name}: {row.error}" for row in rows if row.error and row.error not in SHOWN_IN_STATE]
    problems += describe_alarms(rows)
    return Group(table, *map(Text, problems + (_describe_faults(links) if links else []) + _describe_quorum(rows)))


def _describe_quorum(rows: Sequence[MemberStatus]) -> list[str]:
    """Explains what fails without a quorum or a leader. Returns no lines if the cluster has both."""
    voters = [row for row in rows if row.state != "learner"]
    responding, needed = sum(row.id != 0 for row in voters), len(voters) // 2 + 1
    if responding >= needed and any(row.leader for row in rows):
        return []
    no_quorum = f"no quorum: {responding} of {len(voters)} members respond, {needed} are needed"
    return [
        no_quorum if responding < needed else "no leader: the members are electing one, or cannot reach each other",
        "Meanwhile, writes, leases, locks and ordinary reads fail.",
        "Serializable reads still work, but may be stale: etcdctl get --consistency=s KEY",
    ]


def _describe_faults(links: Links) -> list[str]:
    sides: dict[int, list[str]] = defaultdict(list)
    for name, side in links.groups.items():
        sides[side].append(name)
    lines = [f"partition: {' | '.join(', '.join(side) for side in sides.values())}"] if len(sides) > 1 else []
    lines += [f"messages from and to {name} arrive {s * 1000:g} ms later" for name, s in links.delays_s.items() if s]
    return lines + [
        f"{fraction:.0%} of the messages from and to {name} are lost"
        for name, fraction in links.losses.items()
        if fraction
    ]


async def show_status(cluster: ProcessCluster, *, as_json: bool) -> list[MemberStatus]:
    """Prints the status of the cluster, and returns it."""
    rows = await cluster.status()
    if as_json:
        echo(to_json(rows))
        return rows
    console = new_console()
    if not console.is_terminal:
        console = new_console(width=200)  # wide enough that nothing is cut in a file or pipe
    console.print(_draw(rows, cluster.faults.links))
    return rows


async def watch_status(cluster: ProcessCluster, *, as_json: bool) -> None:
    """Refreshes the table until the cluster is stopped. With `as_json`, prints a line for each change instead."""
    if as_json:
        before = ""
        while True:
            now = to_json(await cluster.status())
            if now != before:
                echo(now, flush=True)
            before = now
            await asyncio.sleep(REFRESH_S)
    with Live(console=new_console(), auto_refresh=False) as live:
        while True:
            live.update(_draw(await cluster.status(), cluster.faults.links), refresh=True)
            await asyncio.sleep(REFRESH_S)
