"""Decides which members a ProcessCluster starts: their names, URLs, ports, flags and data directories.

a new cluster        `new`: m0, m1, … on ports that are free
a data directory        `remembered`: the members whose data it contains, on the ports that they had
"""

from __future__ import annotations

import asyncio
import shutil
import time
from collections.abc import Collection, Iterable, Mapping, Sequence
from itertools import islice
from pathlib import Path
from random import SystemRandom
from urllib.parse import urlsplit

from kvcluster.cluster.data_dir import Seat, dir_of, find_members, has_data, read_seats, write_seats
from kvcluster.cluster.signals import POLL_S
from kvcluster.cluster.state import ClusterError, MemberProcess, StateDir
from kvcluster.configuration.config import ServerConfig
from kvcluster.process.listening import listen_tcp
from kvcluster.process.user_files import read_file

OFFSETS = (0, 20000, 30000, 40000, 50000)
"""Offsets of the members' client ports from the base port: 2379, 22379, 32379, as in etcd's Procfile. Peer ports are one
above."""
CHOSEN_PORTS = range(10_000, 32_768)
"""Systems give higher ports to outgoing connections, and a member that starts again needs the port that it had."""
FREED_S = 1.0
"""How long the ports of members that were killed may stay in use: until the system has ended all their threads."""


class Seats:
    """directory: contains the logs and the secret. data_dir: None = the members keep their data in memory. host, flags: of all
    members. client_urls: for each member, instead of a port from base_port; 0 = any free one."""

    def __init__(
        self,
        directory: StateDir,
        data_dir: Path | None,
        host: str,
        flags: Mapping[str, str],
        base_port: int = 0,
        client_urls: Sequence[Sequence[str]] = (),
    ) -> None:
        self.data_dir = data_dir
        self.flags = flags
        self.base_port = base_port
        self._directory = directory
        self._host = host
        self._client_urls = client_urls

    @property
    def peer_scheme(self) -> str:
        return "https" if self.flags.get("peer-cert-file") or self.flags.get("peer-auto-tls") == "true" else "http"

    # -- members that are not started yet -----------------------------------------------------------------------------

    def new(self, count: int) -> list[Seat]:
        """The members of a new cluster. Raises ClusterError for a port in use."""
        wanted = [self.base_port + offset if self.base_port else 0 for offset in OFFSETS[:count]]
        ports = self._find_ports([port for client in wanted for port in (client, client and client + 1)])
        seats = []
        for number in range(len(wanted)):
            urls = self._choose_ports(number) if self._client_urls else [self._client_url(ports[2 * number])]
            seats.append(Seat(f"m{number}", urls, self._url(self.peer_scheme, ports[2 * number + 1])))
        return seats

    def one_more(self, names: Collection[str], *, has_proxy: bool) -> tuple[Seat, str]:
        """One more member, on free ports, and the peer URL that it listens on. names: of those that there are."""
        name = next(name for number in range(1000) if (name := f"m{number}") not in names and not self.has_data(name))
        client_port, peer_port, listen_port = self._find_ports([0, 0, 0])
        seat = Seat(name, [self._client_url(client_port)], self._url(self.peer_scheme, peer_port))
        return seat, self._url("http", listen_port) if has_proxy else seat.peer_url

    def restore(self, snapshot: Path, count: int) -> None:
        """Creates the data of the members of a new cluster from a backup (kvcluster/server/restoring.py).

        Raises ClusterError for a directory with data, CorruptSnapshotError and OSError; then nothing is left.
        """
        from kvcluster.server import check_hash, restore_snapshot  # here, because few starts need it

        assert self.data_dir is not None
        if any(self.data_dir.iterdir()):
            raise ClusterError(
                f"{self.data_dir} has data already: name another directory, or start it without the snapshot"
            )
        database = check_hash(read_file(snapshot))
        seats = self.new(count)
        cluster = ",".join(f"{seat.name}={seat.peer_url}" for seat in seats)
        try:
            for seat in seats:
                config = ServerConfig(
                    name=seat.name, data_dir=str(dir_of(self.data_dir, seat.name)), initial_cluster=cluster,
                    initial_advertise_peer_urls=(seat.peer_url,),
                )  # fmt: skip
                restore_snapshot(config, database)
            self.remember([seat._replace(has_data=True) for seat in seats])
        except BaseException:
            for seat in seats:
                shutil.rmtree(dir_of(self.data_dir, seat.name), ignore_errors=True)
            raise

    def remembered(self) -> list[Seat]:
        """The members whose data is in the data directory; empty for a new cluster. Raises ClusterError for a damaged file."""
        if self.data_dir is None:
            return []
        seats = read_seats(self.data_dir)
        if not seats and (found := find_members(self.data_dir)):
            rows = zip(found.items(), self.new(len(found)), strict=True)
            seats = [seat._replace(name=name, peer_url=url) for (name, url), seat in rows]
        if not self._client_urls or not seats:
            return [seat._replace(client_urls=list(map(self._with_scheme, seat.client_urls))) for seat in seats]
        if len(seats) != len(self._client_urls):
            raise ClusterError(f"{self.data_dir} has the data of {len(seats)} members: use --members {len(seats)}")
        return [seat._replace(client_urls=self._choose_ports(number)) for number, seat in enumerate(seats)]

    def find_lost(self, seats: Sequence[Seat]) -> set[str]:
        """The members whose directories had data, and have none now. Raises ClusterError if the others are too few to replace them.

        As voters with an empty log, they could elect a leader that lacks acknowledged writes.
        """
        lost = {seat.name for seat in seats if seat.has_data and not self.has_data(seat.name)}
        if lost and 2 * len(lost) >= len(seats):
            raise ClusterError(
                f"{self.data_dir} has no data of {', '.join(sorted(lost))} any more, and {len(seats) - len(lost)} of "
                f"{len(seats)} members are too few to replace what is missing. Bring the directories back, or restore a snapshot "
                "into a new directory: kvcluster snapshot restore"
            )
        return lost

    def plan(self, seat: Seat, listen_peer_url: str, cluster: str, state: str) -> MemberProcess:
        """The member with all its flags. cluster, state: --initial-cluster and --initial-cluster-state."""
        urls = ",".join(seat.client_urls)
        flags = {
            **self.flags,
            "name": seat.name,
            "initial-cluster": cluster,
            "initial-cluster-state": state,
            "listen-client-urls": urls,
            "advertise-client-urls": urls,
            "listen-peer-urls": listen_peer_url,
            "initial-advertise-peer-urls": seat.peer_url,
            "peer-secret-file": str(self._directory.secret_file),
        }
        if self.data_dir is not None:
            flags["data-dir"] = str(dir_of(self.data_dir, seat.name))
        log = self._directory.path / f"{seat.name}.log"
        return MemberProcess(seat.name, 0, "", seat.client_urls[0], seat.peer_url, str(log), flags)

    # -- the data directory ----------------------------------------------------------------------------------------------

    def has_data(self, name: str) -> bool:
        return self.data_dir is not None and has_data(self.data_dir, name)

    def remember(self, seats: Sequence[Seat]) -> None:
        if self.data_dir is not None:
            write_seats(self.data_dir, seats)

    def remember_members(self, members: Sequence[MemberProcess]) -> None:
        self.remember(
            [
                Seat(each.name, each.flags["listen-client-urls"].split(","), each.peer_url, self.has_data(each.name))
                for each in members
            ]
        )

    # -- ports --------------------------------------------------------------------------------------------------------

    def free_peer_urls(self, count: int) -> list[str]:
        """URLs on which members can listen behind the proxy between them."""
        return [self._url("http", port) for port in self._find_ports([0] * count)]

    async def wait_free(self, seats: Sequence[Seat]) -> None:
        """Raises ClusterError if a port of these members is in use: the program there would be taken for the member."""
        urls = [urlsplit(url) for seat in seats for url in (*seat.client_urls, seat.peer_url)]
        hint = f"the cluster in {self.data_dir} needs it. Is it running already?"
        deadline_s = time.monotonic() + FREED_S
        while True:
            try:
                self._find_ports([url.port for url in urls if url.port], hint)
                return
            except ClusterError:
                if time.monotonic() > deadline_s:
                    raise
                await asyncio.sleep(POLL_S)

    def _find_ports(self, wanted: Sequence[int], hint: str = "choose others with --base-port") -> list[int]:
        """Checks that the ports are free, and chooses those that are 0. Raises ClusterError for a port in use, with the hint."""
        others = iter(SystemRandom().sample(CHOSEN_PORTS, 100 * len(wanted)))
        return [self._find_port([port] if port else islice(others, 100), hint) for port in wanted]

    def _find_port(self, ports: Iterable[int], hint: str) -> int:
        """The first free one. Raises ClusterError for the last if there is none."""
        for port in ports:
            try:
                listen_tcp(self._host, port).close()
                return port
            except OSError as cause:
                error = ClusterError(f"port {port} on {self._host}: {cause.strerror}; {hint}")
        raise error

    def _choose_ports(self, number: int) -> list[str]:
        """The client URLs that were given for a member, with free ports instead of 0."""
        return [
            f"{url.removesuffix(':0')}:{self._find_ports([0])[0]}" if url.endswith(":0") else url
            for url in self._client_urls[number]
        ]

    def _url(self, scheme: str, port: int) -> str:
        return f"{scheme}://[{self._host}]:{port}" if ":" in self._host else f"{scheme}://{self._host}:{port}"

    def _client_url(self, port: int) -> str:
        return self._with_scheme(self._url("http", port))

    def _with_scheme(self, client_url: str) -> str:
        """The URL with https if the members serve TLS now, and else with http."""
        is_tls = self.flags.get("cert-file") or self.flags.get("auto-tls") == "true"
        scheme, rest = client_url.split(":", 1)
        return client_url if scheme == "unix" else f"{'https' if is_tls else 'http'}:{rest}"
