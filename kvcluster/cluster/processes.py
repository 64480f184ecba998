"""Runs the members of a cluster as processes: ProcessCluster, which `kvcluster up` and its related commands use too.

    start: check ports --> claim the state directory --> start members --> wait until they have a leader and all answer
           any failure --> end the started members, release the directory, report the end of the failing member's log
    stop:  SIGTERM --> GRACE_S --> SIGKILL --> empty the directory

The state directory (state.py) belongs to one cluster at a time: while one of its processes runs, another `start` is rejected. It
says which members there are, so several programs can change one cluster: `ProcessCluster.attach` opens a running one.

With a data directory, members come back with their data and identity, one by one or all together. Without one they keep their data
in memory: a member that ends has lost its log and its vote, and the others reject its old identity. `start_member` then replaces
it by a new member.
"""

from __future__ import annotations

import asyncio
import signal
from collections.abc import AsyncIterator, Collection, Sequence
from contextlib import AbstractAsyncContextManager, asynccontextmanager, nullcontext
from pathlib import Path
from urllib.parse import urlsplit

from kvcluster.client import RemoteClient, connect
from kvcluster.cluster.children import Children
from kvcluster.cluster.data_dir import Seat, data_dir_of, hold
from kvcluster.cluster.faults import Faults
from kvcluster.cluster.links import changed_links, wait_applied
from kvcluster.cluster.member_specs import OFFSETS, Seats
from kvcluster.cluster.readiness import PortTaken, failure_of, until_following, wait_ready
from kvcluster.cluster.replacement import add_learner, find_seat, promote, remove_member_at
from kvcluster.cluster.signals import POLL_S, end_processes, is_running, kill_processes, send
from kvcluster.cluster.state import ClusterError, MemberProcess, StateDir, default_state_dir, is_paused
from kvcluster.cluster.status import ASK_S, MemberStatus, client_tls, cluster_status, etcdctl_environment
from kvcluster.errors import ConfigError, KvClusterError
from kvcluster.links import Links
from kvcluster.process.private_dir import write_private_file

BASE_PORT = 2379
OWN_FLAGS = (
    *("name", "data-dir", "initial-cluster", "initial-cluster-state", "listen-client-urls", "advertise-client-urls"),
    *("listen-peer-urls", "initial-advertise-peer-urls", "peer-secret-file", "config-file"),
)
"""Flags of `kvcluster serve` that differ between members, or that the cluster needs itself."""

READY_S = 20.0
PORT_ATTEMPTS = 3


class ProcessCluster:
    """A cluster whose members are processes of this machine, named m0, m1, …

    base_port: of the first member, 0 = any free ports. state_dir: default `default_state_dir()`. data_dir: where the members keep
    their data, None: in memory. If it already contains the data of a cluster, or of members that `kvcluster snapshot restore` has
    created, all of these are started, whatever members and base_port are. Those whose directories are empty now are replaced, and a
    minority that ends because of damaged files does not prevent the start. snapshot: a backup of etcd, or of this store, that the
    members begin with; the data directory must be empty, and without one `stop` removes the data. serve_args: more flags for every
    member (`kvcluster serve --help`). client_urls: for each member the URLs to serve clients on, instead of a port from
    `base_port`; port 0 is any free port, and the first URL is used to check the member. faults: sends the messages between
    members through a proxy, so that `faults` can also cut and delay them. Raises ConfigError for invalid values.

    `async with ProcessCluster(...)` starts and ends it; if this program is killed, the members end too. After `start` alone they
    keep running when this program ends (`kvcluster up` does that).

    Methods for one member raise ClusterError if there is no member of that name, or if the operation takes too long.
    """

    def __init__(
        self,
        *,
        members: int = 3,
        base_port: int = BASE_PORT,
        host: str = "127.0.0.1",
        state_dir: str | Path | None = None,
        data_dir: str | Path | None = None,
        snapshot: str | Path | None = None,
        serve_args: Sequence[str] = (),
        client_urls: Sequence[Sequence[str]] = (),
        faults: bool = False,
        ready_s: float = READY_S,
    ) -> None:
        if not 1 <= members <= len(OFFSETS):
            raise ConfigError(f"members must be from 1 to {len(OFFSETS)}, not {members}")
        if base_port and not 1 <= base_port <= 65534 - OFFSETS[members - 1]:
            last = 65534 - OFFSETS[members - 1]
            raise ConfigError(f"base port {base_port}: with {members} members it must be from 1 to {last}, or 0")
        if client_urls and len(client_urls) != members:
            raise ConfigError(f"client URLs of {len(client_urls)} members, but there are {members}")
        self._member_count = members
        self._directory = StateDir(Path(state_dir or default_state_dir()))
        self._snapshot = None if snapshot is None else Path(snapshot)
        if snapshot is not None and data_dir is None:
            data_dir = self._directory.restored_dir
        self._seats = Seats(
            self._directory,
            Path(data_dir).absolute() if data_dir else None,
            host,
            _parse(serve_args),
            base_port,
            client_urls,
        )
        self._children = Children()
        self._has_proxy = faults
        self._ready_s = ready_s
        self._is_ours = False
        """Whether `stop` may end what runs in the directory."""
        self.faults = ProcessFaults(self, self._directory)
        if faults and self._seats.peer_scheme == "https":
            raise ConfigError("faults of links need connections between members without TLS")

    @classmethod
    def attach(cls, state_dir: str | Path | None = None, *, ready_s: float = READY_S) -> ProcessCluster:
        """The cluster that another program started. Raises ClusterError if there is none."""
        cluster = cls(state_dir=state_dir, ready_s=ready_s)
        first = cluster._directory.check_members()[0]
        cluster._is_ours = True
        cluster._has_proxy = cluster._directory.proxy() is not None
        cluster._seats = Seats(
            cluster._directory,
            data_dir_of(Path(first.flags["data-dir"])) if "data-dir" in first.flags else None,
            urlsplit(first.peer_url).hostname or "",
            {name: value for name, value in first.flags.items() if name not in OWN_FLAGS},
        )
        return cluster

    async def __aenter__(self) -> ProcessCluster:
        await self.start(ends_with_parent=True)
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.stop()

    @property
    def members(self) -> list[MemberProcess]:
        """The processes of all members, also of those that have ended. Empty before `start` and after `stop`."""
        return self._directory.members() if self._is_ours else []

    def is_running(self, name: str) -> bool:
        """Whether the process of a member runs."""
        return is_running(self.member(name))

    @property
    def client_urls(self) -> list[str]:
        """The URL of each member, for etcd clients."""
        return [member.client_url for member in self.members]

    @property
    def peer_secret_file(self) -> Path:
        """The file that another member needs to join this cluster: kvcluster serve --peer-secret-file."""
        return self._directory.secret_file

    def member(self, name: str) -> MemberProcess:
        """The process of a member. Raises ClusterError for an unknown name."""
        for member in self.members:
            if member.name == name:
                return member
        raise ClusterError(f"there is no member {name}; there are: {', '.join(each.name for each in self.members)}")

    # -- life ---------------------------------------------------------------------------------------------------------

    async def start(self, *, ends_with_parent: bool = False) -> None:
        """Returns when the members have a leader and all answer. Raises ClusterError; no process is left running then.

        ends_with_parent: the members end with this program, even if it is killed.
        """
        left = self._directory.claim()
        self._is_ours = True
        self._children.end_with_parent = ends_with_parent
        try:
            if left is not None:
                await kill_processes([left])
            self._directory.write_secret()
            with nullcontext() if self.data_dir is None else hold(self.data_dir):
                await self._try_start()
        except BaseException:
            await self.stop()
            raise

    async def _try_start(self) -> None:
        if self._snapshot is not None:
            self._seats.restore(self._snapshot, self._member_count)
        seats = self._seats.remembered()
        await self._seats.wait_free(seats)
        for attempt in range(PORT_ATTEMPTS):
            try:
                await self._start_members(seats or self._seats.new(self._member_count))
                return
            except PortTaken:
                if seats or self._seats.base_port or attempt == PORT_ATTEMPTS - 1:
                    raise
                await self._end_all()

    async def stop(self) -> None:
        """Ends all members, also those that were added later, and releases the directory. Safe to call twice."""
        if self._is_ours:
            await self._end_all()
            self._directory.clear()
            self._is_ours = False

    @property
    def data_dir(self) -> Path | None:
        """Where the members keep their data; None: in memory."""
        return self._seats.data_dir

    async def _end_all(self) -> None:
        await end_processes(self.members)
        proxy = self._directory.proxy()
        if proxy is not None:  # after the members: a leader hands the leadership over through it
            await kill_processes([proxy])
        self._children.forget_ended()

    async def _start_members(self, seats: Sequence[Seat]) -> None:
        self._seats.remember(seats)  # all at once, so that a start that is interrupted forgets none
        listening = {seat.name: seat.peer_url for seat in seats}
        if self._has_proxy:
            listening = dict(zip(listening, self._seats.free_peer_urls(len(seats)), strict=True))
            links = Links({seat.name: (seat.peer_url, listening[seat.name]) for seat in seats})
            write_private_file(self._directory.wanted_links_file, links.to_json())
            proxy = MemberProcess("proxy", 0, "", "", "", str(self._directory.path / "proxy.log"))
            proxy = self._children.run(proxy, "kvcluster.peer.proxy", str(self._directory.path))
            self._directory.write([], proxy)
        cluster = ",".join(f"{seat.name}={seat.peer_url}" for seat in seats)
        planned = [self._seats.plan(seat, listening[seat.name], cluster, "new") for seat in seats]
        lost = self._seats.find_lost(seats)
        for member in planned:
            if member.name not in lost:
                self._spawn(member)
        if self._has_proxy:
            await wait_applied(self._directory, proxy)
        await self._wait_started(can_miss_some=any(seat.has_data for seat in seats))
        for member in planned:
            if member.name in lost:
                await self._replace(member, is_learner=member.name in await self._learners())
        self._seats.remember_members(self.members)

    async def _wait_started(self, *, can_miss_some: bool) -> None:
        """Returns when the members are ready. can_miss_some: a quorum is enough if the others have ended."""
        try:
            await wait_ready(self.members, self._ready_s, self.wait_ended)
        except PortTaken:
            raise
        except ClusterError:
            running = [member for member in self.members if is_running(member)]
            if not can_miss_some or not len(self.members) > len(running) > len(self.members) // 2:
                raise
            await wait_ready(running, self._ready_s, self.wait_ended)

    def _spawn(self, member: MemberProcess) -> MemberProcess:
        """Starts a member's process, and notes it in the state directory."""
        flags = [f"--{name}={value}" for name, value in member.flags.items()]
        started = self._children.run(member, "kvcluster", "serve", *flags)
        self._directory.save(started)
        return started

    # -- one member ---------------------------------------------------------------------------------------------------

    async def stop_member(self, name: str) -> None:
        """Ends a member with SIGTERM: a leader first hands the leadership over."""
        await end_processes([_check_running(self.member(name))])

    async def start_member(self, name: str) -> bool:
        """Starts a member that has ended. Returns whether it had lost its data, and has therefore been replaced by a new member
        with its name and addresses, which has received the data from the others.

        With its data on disk, or as the only member, it returns with its old identity.
        """
        member = self.member(name)
        if is_running(member):
            raise ClusterError(f"member {name} is running")
        if self._must_replace(name):
            learners = await self._learners()
            self._check_replaceable(member, learners)
            await self._replace(member, is_learner=name in learners)
            return True
        started = self._spawn(member)
        if sum(map(is_running, self.members)) > len(self.members) // 2:  # otherwise there is no leader yet
            await wait_ready([started], self._ready_s, self.wait_ended)
        return False

    async def start_ended(self, *, besides: Collection[str] = ()) -> dict[str, bool]:
        """Starts all members that have ended, except `besides`. Returns their names, and for each what `start_member` returns."""
        ended = [member.name for member in self.members if not is_running(member)]
        return {name: await self.start_member(name) for name in ended if name not in besides}

    def _must_replace(self, name: str) -> bool:
        """Whether a member that has ended cannot return as it was: its data is lost, and others know its old identity."""
        return len(self.members) > 1 and not self._seats.has_data(name)

    async def _learners(self) -> set[str]:
        """The names of the members without a vote, as those that run know them. Empty if none answers."""
        names = {member.peer_url: member.name for member in self.members}
        try:
            async with await _connect(self.members) as client:
                learners = [seat for seat in await client.members() if seat.is_learner]
        except (OSError, KvClusterError):
            return set()
        return {names.get(seat.peer_urls[0], seat.name or f"{seat.id:x}") for seat in learners}

    def _count_votes(self, learners: Collection[str], *, besides: str = "") -> tuple[int, int]:
        """(how many members with a vote run and are not paused, how many have one)."""
        voters = [member for member in self.members if member.name not in learners]
        return sum(member.name != besides and _can_answer(member) for member in voters), len(voters)

    def _check_replaceable(self, member: MemberProcess, learners: Collection[str]) -> None:
        """Raises ClusterError if too few other members run to replace this one, or if there are too many learners."""
        others, voters = self._count_votes(learners, besides=member.name)
        if others <= voters // 2:
            lost = "would lose" if is_running(member) else "has lost"
            raise ClusterError(
                f"member {member.name} {lost} its data{'' if self.data_dir else ', which is only in memory'}, and {others} of "
                f"{voters} members are too few to replace it. For a new cluster: kvcluster down, kvcluster up"
            )
        others_learning = sorted(set(learners) - {member.name})
        if len(others_learning) >= int(self._seats.flags.get("max-learners", 1)):
            names = " ".join(others_learning)
            raise ClusterError(
                f"member {member.name} cannot be replaced now: its successor has to join as a learner, and the cluster "
                f"accepts no more of them. First run: kvcluster promote {names} (or: kvcluster remove {names})"
            )

    async def _replace(self, member: MemberProcess, *, is_learner: bool) -> None:
        try:
            async with asyncio.timeout(self._ready_s), await _connect(self.members, besides=member.name) as client:
                await remove_member_at(client, member.peer_url)
                await self._join(client, member, is_learner=is_learner)
        except TimeoutError:
            raise failure_of(member, f"was not replaced within {self._ready_s:g} s") from None

    async def _join(self, client: RemoteClient, member: MemberProcess, *, is_learner: bool) -> None:
        """Adds a member to the cluster and starts it. Returns when it can vote, or, as a learner, when it knows the leader.

        If that fails, removes it again, because the cluster accepts only a few learners.
        """
        is_new = all(each.name != member.name for each in self.members)
        try:
            await self._try_join(client, member, is_learner=is_learner)
        except BaseException:
            await self._expel(member)
            if is_new:
                await self._forget(member.name)
            raise

    async def _try_join(self, client: RemoteClient, member: MemberProcess, *, is_learner: bool) -> None:
        id = await add_learner(client, member.peer_url)
        seats = await client.members()
        cluster = ",".join(
            f"{member.name if seat.id == id else seat.name or f'{seat.id:x}'}={url}"
            for seat in seats
            for url in seat.peer_urls
        )
        started = self._spawn(
            member._replace(flags={**member.flags, "initial-cluster": cluster, "initial-cluster-state": "existing"})
        )
        self._seats.remember_members(self.members)
        if is_learner:
            await until_following(started)
        else:
            await promote(client, id)

    async def restart_member(self, name: str) -> bool:
        """`stop_member`, if it is running, and `start_member`. A member that could not come back is not stopped."""
        member = self.member(name)
        if self._must_replace(name):
            self._check_replaceable(member, await self._learners())
        if is_running(member):
            await self.stop_member(name)
        return await self.start_member(name)

    async def wait_ended(self, name: str) -> int:
        """Waits until a process that this program started has ended. Returns its exit code, or minus the signal."""
        return await self._children.wait_ended(self.member(name).name)

    # -- the cluster --------------------------------------------------------------------------------------------------

    async def status(self) -> list[MemberStatus]:
        """The status of each member, as `kvcluster status` shows it."""
        return await cluster_status(self._directory)

    def environment(self, name: str = "") -> dict[str, str]:
        """The variables with which etcdctl connects to all members, or to one."""
        return etcdctl_environment([self.member(name)] if name else self.members)

    async def wait_leader(self, *, other_than: str | None = None) -> str:
        """Waits until a quorum follows a leader, and returns its name. Raises ClusterError if there is none in time, and at
        once if too few members run. other_than: a former leader that does not count."""
        try:
            async with asyncio.timeout(self._ready_s):
                while True:
                    learners = await self._learners()
                    running, voters = self._count_votes(learners)
                    needed = voters // 2 + 1
                    if running < needed:
                        raise ClusterError(
                            f"{running} of {voters} members can vote, and a leader needs {needed}: kvcluster start, or resume"
                        )
                    rows = [row for row in await self.status() if row.name not in learners]
                    for row in rows:
                        if (
                            row.is_leader
                            and row.name != other_than
                            and sum(other.leader == row.id for other in rows) >= needed
                        ):
                            return row.name
                    await asyncio.sleep(POLL_S)
        except TimeoutError:
            raise ClusterError(f"no member leads a quorum after {self._ready_s:g} s: see kvcluster status") from None

    async def move_leader(self, name: str = "") -> str:
        """Transfers the leadership to a member; by default to the one with the newest log. Returns its name."""
        if name:
            self.member(name)
        leader = await self.wait_leader()
        if leader == name:
            return name
        able = [row for row in await self.status() if row.state == "follower" and name in ("", row.name)]
        if not able:
            raise ClusterError(f"{f'member {name}' if name else 'no other member'} cannot lead: see kvcluster status")
        target = max(able, key=lambda row: row.index)
        async with await _connect([self.member(leader)]) as client:
            await client.move_leader(target.id)
        return target.name

    async def add_member(self, *, learner: bool = False) -> str:
        """Starts one more member, on free ports, and returns its name. It joins without a vote; unless `learner`, it gets one as
        soon as it has received the data. Raises TooManyLearnersError."""
        await self.wait_leader()
        seat, listening = self._seats.one_more([member.name for member in self.members], has_proxy=self._has_proxy)
        if self._has_proxy:
            async with changed_links(self._directory) as links:
                links.routes[seat.name] = (seat.peer_url, listening)
        member = self._seats.plan(seat, listening, "", "existing")
        try:
            async with asyncio.timeout(self._ready_s), await _connect(self.members) as client:
                await self._join(client, member, is_learner=learner)
        except TimeoutError:
            raise failure_of(member, f"has not joined within {self._ready_s:g} s") from None
        return seat.name

    async def promote(self, name: str) -> None:
        """Gives a learner a vote, as soon as it has received the data."""
        member = self.member(name)
        await self.wait_leader()
        try:
            async with asyncio.timeout(self._ready_s), await _connect(self.members) as client:
                id = await find_seat(client, member.peer_url)
                if id is None:
                    raise ClusterError(f"the cluster does not know member {name} any more")
                await promote(client, id)
        except TimeoutError:
            raise failure_of(member, f"has not received the data within {self._ready_s:g} s") from None

    async def remove_member(self, name: str) -> None:
        """Removes a member from the cluster for good, and ends its process. A leader first hands the leadership over."""
        member = self.member(name)
        if len(self.members) == 1:
            raise ClusterError(f"member {name} is the only one")
        if await self.wait_leader() == name:
            await self.move_leader()
        await self._expel(member)
        await self._forget(name)

    async def _expel(self, member: MemberProcess) -> None:
        """Removes a member from the cluster, and ends its process."""
        try:
            async with asyncio.timeout(self._ready_s), await _connect(self.members, besides=member.name) as client:
                await remove_member_at(client, member.peer_url)
        except TimeoutError:
            raise ClusterError(
                f"member {member.name} was not removed within {self._ready_s:g} s; a quorum must run"
            ) from None
        await end_processes([each for each in self.members if each.name == member.name])

    async def _forget(self, name: str) -> None:
        """Removes a member that has ended from the files."""
        self._directory.remove(name)
        self._seats.remember_members(self.members)
        if self._has_proxy:
            async with changed_links(self._directory) as links:
                links.remove(name)


class ProcessFaults(Faults[str]):
    """Faults of the links need a cluster that was started with `faults`, and raise ClusterError in others."""

    _cluster: ProcessCluster

    def __init__(self, cluster: ProcessCluster, directory: StateDir) -> None:
        super().__init__(cluster)
        self._directory = directory

    @property
    def links(self) -> Links | None:
        """Which links between members are cut, slow or lossy. None if they cannot be changed."""
        return None if self._directory.proxy() is None else Links.from_json(self._directory.links_file.read_text())

    async def kill(self, member: str) -> None:
        """Ends a member with SIGKILL."""
        await kill_processes([_check_running(self._cluster.member(member))])

    async def pause(self, member: str) -> None:
        """Freezes a member with SIGSTOP: it keeps its connections and answers nobody."""
        send(_check_running(self._cluster.member(member)), signal.SIGSTOP)

    async def resume(self, member: str) -> None:
        """Continues a paused member."""
        send(_check_running(self._cluster.member(member)), signal.SIGCONT)

    def _names(self) -> list[str]:
        return [member.name for member in self._cluster.members]

    def _name(self, member: str) -> str:
        return self._cluster.member(member).name

    def _changed_links(self) -> AbstractAsyncContextManager[Links]:
        return changed_links(self._directory)

    @asynccontextmanager
    async def _client(self) -> AsyncIterator[RemoteClient]:
        async with await _connect(self._cluster.members) as client:
            yield client


async def _connect(members: Sequence[MemberProcess], *, besides: str = "") -> RemoteClient:
    """A client of those members that can answer. Raises ClusterError if there is none."""
    able = [member for member in members if member.name != besides and _can_answer(member)]
    if not able:
        raise ClusterError("no other member is running")
    return await connect([member.client_url for member in able], timeout_s=ASK_S, tls=client_tls(able[0].flags))


def _can_answer(member: MemberProcess) -> bool:
    return is_running(member) and not is_paused(member.pid)


def _check_running(member: MemberProcess) -> MemberProcess:
    """Raises ClusterError if the member has ended."""
    if not is_running(member):
        raise ClusterError(f"member {member.name} is not running")
    return member


def _parse(arguments: Sequence[str]) -> dict[str, str]:
    """Flags in Go's syntax (-name, --name=value, --name value, --switch), by name.

    Paths of files become absolute, because a member may be started again from another directory.
    """
    flags: dict[str, str] = {}
    name = ""
    for argument in arguments:
        if argument.startswith("-") and not argument[1:].isdigit():
            name, equals, value = argument.lstrip("-").partition("=")
            flags[name] = value if equals else "true"
        else:
            flags[name] = argument
    return {
        name: str(Path(value).absolute()) if name.endswith("-file") and value else value
        for name, value in flags.items()
    }
