"""The state directory of a background cluster: its PIDs (cluster.json), peer secret, link faults and logs.

    free --claim--> starting (contains the starter's PID) --write--> running (contains the members) --clear--> free

The directory belongs to one cluster at a time: `claim` fails while a process
listed in it is running (support/process/daemon.py). A file lock (`locked`) serializes concurrent commands. A free directory
may contain the logs of the last cluster, until the next one starts.

cluster.json also names the data directory. After a crash or a reboot, that record stays until `down`, so that no command
starts an empty cluster in the place of the one that has the user's data.
"""

from __future__ import annotations

import json
import logging
import os
import shlex
import shutil
from collections.abc import Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, contextmanager
from pathlib import Path
from types import MappingProxyType
from typing import Any, NamedTuple

from kvcluster.support.errors import ClusterError
from kvcluster.support.process.daemon import GRACE_S, is_running, kill_processes, terminate_processes
from kvcluster.support.process.file_locks import HAS_FLOCK, flock
from kvcluster.support.process.inspection import find_identity, is_alive
from kvcluster.support.process.own_dir import (
    UnsafePathError,
    check_not_link,
    check_own_dir,
    make_own_dir,
    read_own_file,
)
from kvcluster.support.process.private_dir import find_temp_files, hide_from_pods, write_private_file

SECRET_BYTES = 32
"""The minimum that members accept (peer/secret.py)."""
MEMBER_LOGS = ("m[0-9].log", "m[0-9][0-9].log", "m[0-9][0-9][0-9].log")
LOGS = (*MEMBER_LOGS, "proxy.log", "apiserver.log")
"""Patterns of the logs that clusters write. The directory may contain logs of other applications."""
WAY_OUT = "choose another directory with --state-dir or XDG_STATE_HOME"
"""The advice for a state directory that fails the owner check."""


log = logging.getLogger(__name__)


class MemberProcess(NamedTuple):
    """One member's process, as in cluster.json.

    Attributes:
        started: Its start time, which tells it from other processes with that PID; "" if the system does not report it.
        flags: Its flags of `kvcluster serve`, by name.
    """

    name: str
    pid: int
    started: str
    client_url: str
    peer_url: str
    log: str
    flags: Mapping[str, str] = MappingProxyType({})


def default_state_dir() -> Path:
    """Returns $XDG_STATE_HOME/kvcluster, or ~/.local/state/kvcluster."""
    home = os.environ.get("XDG_STATE_HOME")
    return (Path(home) if home else Path.home() / ".local" / "state") / "kvcluster"


class StateDir:
    """The state directory of one cluster. `up` and `down` are the commands that error messages suggest."""

    def __init__(self, path: Path, up: str = "kvcluster up", down: str = "kvcluster down") -> None:
        self.path = path
        self._up, self._down = up, down
        self._file = path / "cluster.json"
        self._old_logs: list[Path] = []
        """The logs that the last cluster left. They outlast a start that is rejected."""
        self._crashed_state: dict[str, Any] = {}
        """The record of a cluster that had exited and left data before `claim`. It outlasts a start that fails."""
        self.ready_file = path / "ready.json"
        """The saved output of `apiserver up --json`. A store without an API server has no such file."""
        self.kubeconfig_file = path / "kubeconfig"
        """The kubeconfig of `apiserver up --detach`, unless the user names another one."""
        self.secret_file = path / "peer-secret"
        """The secret that members authenticate to each other with; only this user can read the file."""
        self.restored_dir = path / "restored"
        """The data of members that were started from a snapshot without a data directory."""
        self.links_file = path / "links.json"
        self.wanted_links_file = path / "links.wanted.json"
        """The network faults that the proxy must apply next. `links_file` holds the faults in effect (links.py)."""

    def claim(self, data_dir: Path | None = None) -> MemberProcess | None:
        """Claims the directory for a new cluster.

        Args:
            data_dir: The data directory of the new cluster; None if its data is in memory.

        Returns:
            The peer proxy of the previous cluster if it has outlived all members, so that the caller can kill it.

        Raises:
            ClusterError: Another cluster runs in the directory, or has exited and left its data in another data
                directory. Or the directory is not this user's own.
        """
        try:
            make_own_dir(self.path, checks_parents=True, way_out=WAY_OUT)
            hide_from_pods(self.path)
            with self.locked():
                return self._claim_file(data_dir)
        except OSError as cause:
            raise ClusterError(f"state directory {self.path}: {cause.strerror}") from cause

    def _claim_file(self, data_dir: Path | None) -> MemberProcess | None:
        for path in (*self._list_files(), *self._find_logs(), self.kubeconfig_file):
            check_not_link(path)
        stale_proxy: MemberProcess | None = None
        if self._file.exists():
            stale_proxy = self._check_exited()
            self._check_same_data(data_dir)
            self.ready_file.unlink(missing_ok=True)
        else:
            self._check_unused()
            self._old_logs = [path for path in self._find_logs() if path.is_file()]
        self._write_state(
            {
                "starting": os.getpid(),
                "started": find_identity(os.getpid()),
                "members": [],
                "data_dir": data_dir and str(data_dir.absolute()),
            }
        )
        return stale_proxy

    def _check_exited(self) -> MemberProcess | None:
        """Raises ClusterError if the recorded cluster runs or is starting. Returns its proxy if only that is left."""
        members, proxy = self.members(), self.proxy()
        running = [member for member in members if is_running(member)]
        if running:
            pids = ", ".join(f"{member.name} pid {member.pid}" for member in running)
            raise ClusterError(f"a cluster is already running ({pids}); stop it with: {self._down}")
        if starter := self._find_starter():
            raise ClusterError(f"a cluster is being started by pid {starter}")
        if proxy is None or not is_running(proxy):
            return None
        if not members:  # another command is starting them
            raise ClusterError(f"a cluster is already running (proxy pid {proxy.pid}); stop it with: {self._down}")
        return proxy

    def _find_starter(self) -> int:
        """Returns the PID of another process that has claimed the directory, and has started nothing yet; or 0."""
        state = self._read()
        pid = int(state.get("starting", 0))
        is_starting = pid not in (0, os.getpid()) and is_alive(pid, str(state.get("started", "")))
        return pid if is_starting else 0

    def _check_same_data(self, data_dir: Path | None) -> None:
        """Raises ClusterError if a new cluster would ignore or replace the data of the recorded one, which has exited."""
        recorded = self.find_data_dir()
        if recorded is None:
            return
        problem = f"the previous cluster has exited, and its data is in {recorded}"
        if recorded.resolve() == self.restored_dir.resolve():
            if self.members():  # otherwise, it was killed while it restored its snapshot
                raise ClusterError(
                    f"{problem}. Start it again with a plain `{self._up}`. For a new cluster, first run `{self._down}`, "
                    "which deletes that data"
                )
            shutil.rmtree(self.restored_dir, ignore_errors=True)
        elif data_dir is None or data_dir.resolve() != recorded.resolve():
            raise ClusterError(
                f"{problem}. Start it again with `{self._up} --data-dir {shlex.quote(str(recorded))}` and its other "
                f"flags. For a new cluster, first run `{self._down}`, which keeps that directory"
            )
        else:
            self._crashed_state = self._read()

    def find_data_dir(self) -> Path | None:
        """Returns the data directory of the recorded cluster; None if its data is in memory, or there is no cluster."""
        recorded = self._read().get("data_dir")
        return Path(recorded) if recorded else None

    def _check_unused(self) -> None:
        """Raises ClusterError if a foreign file in the directory has a name that a cluster would overwrite or remove."""
        for path in (self.secret_file, self.ready_file, self.links_file, self.wanted_links_file, self.restored_dir):
            if path.exists():
                raise ClusterError(f"{path} exists and belongs to no cluster; move it, or use a different --state-dir")

    def _read(self) -> dict[str, Any]:
        try:
            check_own_dir(self.path, checks_parents=True, way_out=WAY_OUT)  # the file says which processes get signals
            state = json.loads(read_own_file(self._file))
        except FileNotFoundError:
            return {}
        except UnsafePathError as cause:
            raise ClusterError(f"state directory {self.path}: {cause}") from cause
        except (OSError, ValueError) as cause:
            raise ClusterError(f"{self._file} cannot be read ({cause}); remove it if no cluster is running") from cause
        if not isinstance(state, dict) or (state and "members" not in state):
            raise ClusterError(f"{self._file} is not a cluster state file; remove it if no cluster is running")
        return state

    def members(self) -> list[MemberProcess]:
        """Returns the members in cluster.json, or none if there is no cluster. Raises ClusterError for a corrupt file."""
        try:
            members = [MemberProcess(**row) for row in self._read().get("members", [])]
        except TypeError:
            members = None
        if members is None or not all(isinstance(member.pid, int) for member in members):
            raise ClusterError(f"{self._file} is not a cluster state file; remove it if no cluster is running")
        return members

    def is_abandoned(self) -> bool:
        """Returns whether cluster.json names a data directory, and no command is about to start its members."""
        return self.find_data_dir() is not None and not self._find_starter()

    def require_members(self) -> list[MemberProcess]:
        """Returns the members. Raises ClusterError if there is no cluster."""
        members = self.members()
        if not members:
            raise ClusterError(f"no cluster is running (state directory {self.path}); start one with: {self._up}")
        return members

    def member_logs(self) -> dict[str, Path]:
        """Returns the log file of each member by name, including those of removed members."""
        log_files = {path.stem: path for pattern in MEMBER_LOGS for path in sorted(self.path.glob(pattern))}
        return {member.name: Path(member.log) for member in self.members()} | log_files

    def proxy(self) -> MemberProcess | None:
        """Returns the peer proxy's process, or None."""
        row = self._read().get("proxy")
        return MemberProcess(**row) if row else None

    def write(self, members: Sequence[MemberProcess], proxy: MemberProcess | None = None) -> None:
        """Replaces the processes in cluster.json."""
        self._write_state(
            {
                "members": [member._asdict() for member in members],
                "proxy": proxy and proxy._asdict(),
                "data_dir": self._read().get("data_dir"),
            }
        )

    def _write_state(self, state: Mapping[str, Any]) -> None:
        write_private_file(self._file, json.dumps(state, indent=2, default=dict) + "\n")

    def save(self, member: MemberProcess) -> None:
        """Adds a member to cluster.json, or replaces the entry with the same name."""
        with self.locked():
            members = {old.name: old for old in self.members()} | {member.name: member}
            self.write(list(members.values()), self.proxy())

    def remove(self, name: str) -> None:
        """Removes a member from cluster.json."""
        with self.locked():
            self.write([member for member in self.members() if member.name != name], self.proxy())

    def locked(self) -> AbstractContextManager[None]:
        """Returns the directory's file lock, which excludes other commands."""
        return locked(self.path)

    def write_secret(self) -> None:
        """Writes a new random secret."""
        write_private_file(self.secret_file, os.urandom(SECRET_BYTES))

    def remove_old_logs(self) -> None:
        """Removes the logs of the cluster that was stopped before `claim`. Call it before the first process starts."""
        while self._old_logs:
            self._old_logs.pop().unlink(missing_ok=True)

    def _find_logs(self) -> list[Path]:
        return [path for pattern in LOGS for path in self.path.glob(pattern)]

    def _list_files(self) -> list[Path]:
        """cluster.json is the last one, because it must be removed last: it proves the ownership of the rest."""
        return [self.secret_file, self.ready_file, self.links_file, self.wanted_links_file, self._file]

    def give_up(self) -> None:
        """Reverts `claim` after a start has failed, and its processes have exited."""
        if self._crashed_state:
            self._write_state(self._crashed_state)
        else:
            self.clear()

    def clear(self, *, keep_logs: bool = False) -> None:
        """Removes the files of the cluster, and the directory if it is then empty."""
        logs = [] if keep_logs else [path for path in self._find_logs() if path not in self._old_logs]
        files = self._list_files()
        temp_files = [temp_file for file in files for temp_file in find_temp_files(file)]
        shutil.rmtree(self.restored_dir, ignore_errors=True)
        for path in (*logs, *temp_files, *files):
            path.unlink(missing_ok=True)
        try:
            self.path.rmdir()
        except OSError:
            pass  # there are other files in the directory, or it does not exist


@contextmanager
def locked(directory: Path, *, waits: bool = True) -> Iterator[None]:
    """Holds the file lock of a directory. With waits=False, raises BlockingIOError if another process holds it."""
    if not HAS_FLOCK:
        raise ClusterError("a cluster of processes needs a Unix system; use `Cluster` or `kvcluster serve`")
    descriptor = os.open(directory, os.O_RDONLY | os.O_DIRECTORY)
    try:
        flock(descriptor, waits=waits)
        yield
    finally:
        os.close(descriptor)


async def terminate_cluster(directory: StateDir, grace_s: float = GRACE_S, *, keep_logs: bool = False) -> int:
    """Terminates a cluster that another process started, and frees its state directory.

    Args:
        grace_s: The seconds between SIGTERM and SIGKILL.
        keep_logs: The logs stay in the directory until another cluster starts there.

    Returns:
        How many members were still running.

    Raises:
        ClusterError: There is no cluster, or a process cannot be terminated, or its identity is unknown.
    """
    members = directory.members() if directory.is_abandoned() else directory.require_members()
    running = [member for member in members if is_running(member)]
    for member in members:
        if member not in running and not member.started and is_alive(member.pid, ""):
            log.warning(
                "no signal is sent to pid %d, whose identity is unknown; %s has exited", member.pid, member.name
            )
    proxy = directory.proxy()
    await terminate_processes(running, grace_s)
    if proxy is not None:  # after the members: leadership transfer goes through the proxy
        await kill_processes([proxy])
    directory.clear(keep_logs=keep_logs)
    return len(running)
