"""The state directory of a background cluster: its PIDs (cluster.json), peer secret, link faults and logs.

    free --claim--> starting (contains the starter's PID) --write--> running (contains the members) --clear--> free

The directory belongs to one cluster at a time: cluster.json is created exclusively, and `claim` fails while a process
listed in it is running. A process is identified by its PID and its start time, because PIDs are reused. A file lock
(`locked`) serializes concurrent commands. A free directory may contain the logs of the last cluster, until the next one starts.
"""

from __future__ import annotations

import json
import os
import shutil
from collections.abc import Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, contextmanager
from pathlib import Path
from types import MappingProxyType
from typing import Any, NamedTuple

from kvcluster.errors import KvClusterError
from kvcluster.support.process.file_locks import HAS_FLOCK, flock
from kvcluster.support.process.private_dir import find_temp_files, hide_from_pods, write_private_file

SECRET_BYTES = 32
"""The minimum that members accept (peer/secret.py)."""
MEMBER_LOGS = ("m[0-9].log", "m[0-9][0-9].log", "m[0-9][0-9][0-9].log")
LOGS = (*MEMBER_LOGS, "proxy.log", "apiserver.log")
"""Patterns of the logs that clusters write. The directory may contain logs of other applications."""


class ClusterError(KvClusterError):
    """The cluster cannot be started, found or stopped. The message says what to do."""


class MemberProcess(NamedTuple):
    """One member's process, as in cluster.json.

    Attributes:
        started: Its start time, or "" if the system does not report it.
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
        self.ready_file = path / "ready.json"
        """The saved output of `apiserver up --json`. A store without an API server has no such file."""
        self.secret_file = path / "peer-secret"
        """The secret that members authenticate to each other with; only this user can read the file."""
        self.restored_dir = path / "restored"
        """The data of members that were started from a snapshot without a data directory."""
        self.links_file = path / "links.json"
        self.wanted_links_file = path / "links.wanted.json"
        """The network faults that the proxy must apply next. `links_file` holds the faults in effect (links.py)."""

    def claim(self) -> MemberProcess | None:
        """Claims the directory for a new cluster. Raises ClusterError while another cluster runs in it.

        Returns the peer proxy of the previous cluster if it has outlived all members, so that the caller can kill it.
        """
        try:
            hide_from_pods(self.path)
            self.path.mkdir(parents=True, exist_ok=True)
            with self.locked():
                return self._claim_file()
        except OSError as cause:
            raise ClusterError(f"state directory {self.path}: {cause.strerror}") from cause

    def _claim_file(self) -> MemberProcess | None:
        stale_proxy: MemberProcess | None = None
        if not self._file.exists():
            self._check_unused()
            self._old_logs = [log for log in self._find_logs() if log.is_file()]
        for _ in range(2):
            try:
                with self._file.open("x") as file:
                    json.dump(
                        {"starting": os.getpid(), "started": process_start_time(os.getpid()), "members": []}, file
                    )
                shutil.rmtree(self.restored_dir, ignore_errors=True)  # the restored data is stale too
                return stale_proxy
            except FileExistsError:
                members, proxy = self.members(), self.proxy()
                running = [process for process in members if is_alive(process.pid, process.started)]
                if proxy is not None and is_alive(proxy.pid, proxy.started):
                    if members:
                        stale_proxy = proxy
                    else:  # another command is starting the members
                        running.append(proxy)
                if running:
                    pids = ", ".join(f"{member.name} pid {member.pid}" for member in running)
                    raise ClusterError(f"a cluster is already running ({pids}); stop it with: {self._down}") from None
                starter, started = self.starting_process()
                if starter and starter != os.getpid() and is_alive(starter, started):
                    raise ClusterError(f"a cluster is being started by pid {starter}") from None
                self._file.unlink(missing_ok=True)  # left over from a cluster that has exited
        raise ClusterError(f"state directory {self.path}: another command is using it")

    def _check_unused(self) -> None:
        """Raises ClusterError if a foreign file in the directory has a name that a cluster would overwrite or remove."""
        for path in (self.secret_file, self.ready_file, self.links_file, self.wanted_links_file, self.restored_dir):
            if path.exists():
                raise ClusterError(f"{path} exists and belongs to no cluster; move it, or use a different --state-dir")

    def starting_process(self) -> tuple[int, str]:
        """Returns the PID and start time of the process that is starting a cluster here. The PID is 0 if there is none."""
        state = self._read()
        return int(state.get("starting", 0)), str(state.get("started", ""))

    def _read(self) -> dict[str, Any]:
        try:
            state = json.loads(self._file.read_text())
        except FileNotFoundError:
            return {}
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
        """Replaces cluster.json."""
        state = {"members": [member._asdict() for member in members], "proxy": proxy and proxy._asdict()}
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

    def clear(self, *, keep_logs: bool = False) -> None:
        """Removes the files of the cluster, and the directory if it is then empty."""
        logs = [] if keep_logs else [log for log in self._find_logs() if log not in self._old_logs]
        files = [self.secret_file, self.ready_file, self.links_file, self.wanted_links_file, self._file]
        temp_files = [temp_file for file in files for temp_file in find_temp_files(file)]
        shutil.rmtree(self.restored_dir, ignore_errors=True)
        for path in (
            *logs,
            *temp_files,
            *files,
        ):  # cluster.json is removed last, because it proves ownership of the rest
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


def is_alive(pid: int, started: str) -> bool:
    """Whether the process with this PID and start time is running. A zombie counts as exited."""
    # read before the existence check: the result is also "" for a process that has just exited
    now = process_start_time(pid)
    try:
        os.kill(pid, 0)
    except ProcessLookupError:
        return False
    except PermissionError:
        pass
    return now != "zombie" and (not started or not now or now == started)


def process_start_time(pid: int) -> str:
    """Returns a process's start time from /proc, "zombie" if it has exited, or "" if there is no /proc."""
    fields = _read_stat(pid)
    return "" if not fields else "zombie" if fields[0] in "ZX" else fields[19]


def is_paused(pid: int) -> bool:
    """Whether a signal has stopped the process. False if there is no /proc."""
    return _read_stat(pid)[:1] == ["T"]


def _read_stat(pid: int) -> list[str]:
    """Returns the fields of /proc/PID/stat from the process state on. Empty if there are none."""
    try:
        return Path(f"/proc/{pid}/stat").read_text().rsplit(")", 1)[1].split()
    except (OSError, IndexError):
        return []
