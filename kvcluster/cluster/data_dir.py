"""The data directory of a cluster: a directory for each member, and members.json, which says where the members listen.

    data/members.json   data/m0/   data/m1/   data/m2/

`kvcluster snapshot restore` and `kvcluster serve` create directories of members without members.json, even in the data directory itself.
These are found, too.
"""

from __future__ import annotations

import json
import os
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import NamedTuple

from kvcluster.cluster.state import ClusterError, locked
from kvcluster.configuration.config import MEMBER_FILE
from kvcluster.process.private_dir import open_private_file

MEMBERS = "members.json"


class Seat(NamedTuple):
    """What a member keeps when it is started again or replaced.

    peer_url: the one that it advertises. has_data: whether its directory had data. If it is empty now, the member has forgotten its
    vote and its log.
    """

    name: str
    client_urls: list[str]
    peer_url: str
    has_data: bool = False


@contextmanager
def hold(data_dir: Path) -> Iterator[None]:
    """Prevents other programs from starting a cluster with this directory meanwhile; creates it if there is none. Raises
    ClusterError."""
    data_dir.mkdir(parents=True, exist_ok=True)
    with ExitStack() as held:
        try:
            held.enter_context(locked(data_dir, waits=False))
        except BlockingIOError:
            raise ClusterError(f"another command is starting the cluster in {data_dir}") from None
        yield


def read_seats(data_dir: Path) -> list[Seat]:
    """The members in members.json; empty if there is none. Raises ClusterError for a damaged file."""
    file = data_dir / MEMBERS
    try:
        return [Seat(**row) for row in json.loads(file.read_text())]
    except FileNotFoundError:
        return []
    except (OSError, ValueError, TypeError) as cause:
        raise ClusterError(f"{file} cannot be read: {cause}") from cause


def write_seats(data_dir: Path, seats: Sequence[Seat]) -> None:
    """The file is durable when this returns: without it, a cluster with data could not be started again."""
    with open_private_file(data_dir / MEMBERS) as file:
        file.write(json.dumps([seat._asdict() for seat in seats]).encode() + b"\n")
        file.flush()
        os.fsync(file.fileno())


def find_members(data_dir: Path) -> dict[str, str]:
    """The members that have a directory, by name, and the peer URLs that the others know."""
    from kvcluster.server import find_peer_url  # here, because few starts need it

    names = ["m0", *sorted(path.name for path in data_dir.iterdir() if path.is_dir())]
    return {name: url for name in names if (url := find_peer_url(dir_of(data_dir, name)))}


def dir_of(data_dir: Path, name: str) -> Path:
    """Where a member keeps its data. If that is the data directory itself, the member is called m0."""
    return data_dir if name == "m0" and (data_dir / MEMBER_FILE).exists() else data_dir / name


def has_data(data_dir: Path, name: str) -> bool:
    """Whether the member's directory contains anything. The member itself checks whether that is complete."""
    directory = dir_of(data_dir, name)
    return directory.exists() and any(directory.iterdir())


def data_dir_of(member_dir: Path) -> Path:
    """The data directory of the cluster whose first member keeps its data in `member_dir`."""
    return member_dir if (member_dir / MEMBERS).exists() else member_dir.parent
