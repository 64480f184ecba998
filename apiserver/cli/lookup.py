"""Finds the clusters that a command could mean. `choose_target` (targets.py) then decides between them.

A cluster is found by its state directory (background.py), or by its kubeconfig. A running cluster reserves its kubeconfig
with a lock, and leaves a note in the reservation that says which cluster it is (`write_kubeconfig`). The lookup chooses
only by that note. So it cannot choose the user's own kubeconfig, which may point to a production cluster.
"""

from __future__ import annotations

import json
import os
from contextlib import suppress
from pathlib import Path

from apiserver.cli.addresses import Addresses, parse_addresses
from apiserver.cli.background import PROCESS_NAME, find_run_dir, open_dir
from apiserver.cli.options import ClusterFlags
from apiserver.cli.targets import Candidates, Origin, Target, choose_target, name_cluster
from kvcluster.cluster.processes.state import CorruptRecordError, NoClusterError
from kvcluster.support.errors import ClusterError
from kvcluster.support.files.own_dir import UnsafePathError, check_own_dir, read_own_file
from kvcluster.support.files.reserved_files import is_reserved, read_note, was_reserved
from kvcluster.support.files.user_files import read_file

KUBECONFIG = Path(".kvcluster/kubeconfig")
"""The default kubeconfig path of `apiserver up`. If it is in use, the next cluster gets kubeconfig-2, and so on."""
OWN_CONTEXT = b"current-context: kvcluster"
"""A line of every kubeconfig that `write_kubeconfig` has written."""


def find_target(flags: ClusterFlags) -> Target:
    """Returns the cluster that a command means. Raises ClusterError as `choose_target` does, or for a bad --state-dir."""
    flagged = []
    if flags.kubeconfig is not None:
        flagged.append(_inspect_kubeconfig(flags.kubeconfig) or Target(Origin.OTHER, flags.kubeconfig))
    if flags.state_dir is not None:
        flagged.append(inspect_state_dir(flags.state_dir))

    enclosing = None
    if run_dir := find_run_dir():
        enclosing = _inspect_kubeconfig(run_dir / "kubeconfig") or Target(Origin.OTHER, run_dir / "kubeconfig")

    # A problem of these two places matters only if the lookup gets that far.
    default = Target(Origin.BACKGROUND, state_dir=open_dir(None).path, is_running=False)
    local, problem = [], ""
    try:
        default = inspect_state_dir(open_dir(None).path)
        local = _list_local(has_default=default.is_running)
    except (ClusterError, OSError) as error:
        problem = str(error)
    exported, stopped = _find_exported()
    return choose_target(Candidates(default, flagged, enclosing, exported, local, problem, stopped))


def find_running_target(flags: ClusterFlags) -> tuple[Target, Path]:
    """Returns the cluster that a command means, and its kubeconfig. Raises ClusterError unless it can be used."""
    target = find_target(flags)
    if target.is_running and target.kubeconfig is not None:
        return target, target.kubeconfig

    try:
        (process,) = open_dir(flags.state_dir or target.state_dir).require_members()
    except NoClusterError:
        if flags.state_dir is not None:
            raise
        raise NoClusterError(
            f"no cluster is running in ./{KUBECONFIG.parent} or in the state directory {target.state_dir}, and "
            f"neither --state-dir nor --kubeconfig names one; {open_dir(None).advise_start()}"
        ) from None
    if not target.is_running:
        data = f"; its data is in {target.data_dir}" if target.data_dir else ""
        raise ClusterError(f"the cluster exited unexpectedly{data}; its log: {process.log}")
    raise _build_not_ready_error(target)


def has_lost_kubeconfig(target: Target, kubeconfig: Path) -> bool:
    """Returns whether the kubeconfig of a running background cluster was deleted, or now belongs to another cluster."""
    if target.state_dir is None:
        return False
    holder = _inspect_kubeconfig(kubeconfig)
    return not kubeconfig.exists() or (holder is not None and holder.url != target.url)


def read_addresses(target: Target) -> Addresses | None:
    """Returns the addresses of a running cluster; None if it publishes none. Raises ClusterError if it is not ready."""
    if target.addresses_file is None:
        return None
    try:
        return parse_addresses(read_own_file(target.addresses_file).decode())
    except FileNotFoundError:
        raise _build_not_ready_error(target) from None


def _build_not_ready_error(target: Target) -> ClusterError:
    return ClusterError(f"{name_cluster(target)} is starting or stopping")


def inspect_state_dir(path: Path) -> Target:
    """Returns what a state directory says about its cluster. It tolerates a damaged record, which `down` must remove.

    Raises:
        ClusterError: The directory is not this user's own, or it is that of `kvcluster up`.
    """
    directory = open_dir(path)
    running = directory.list_running()
    recorded, data_dir = [], None
    with suppress(CorruptRecordError):
        recorded, data_dir = directory.members(), directory.find_data_dir()
    if any(process.name != PROCESS_NAME for process in (*running, *recorded)):
        raise ClusterError(
            f"{directory.path} is the state directory of a store; use the commands of `kvcluster` for it"
        )

    target = Target(
        Origin.BACKGROUND,
        state_dir=Path(os.path.realpath(path)),
        pid=running[0].pid if running else 0,
        data_dir=data_dir,
        is_in_memory=bool(recorded) and data_dir is None,
        addresses_file=directory.ready_file,
        is_running=bool(running),
    )
    with suppress(FileNotFoundError, ValueError, TypeError, KeyError):  # it is not ready, or the file is damaged
        addresses = parse_addresses(read_own_file(directory.ready_file).decode())
        target = target._replace(kubeconfig=Path(addresses.kubeconfig), url=addresses.url)
    return target


def build_note(origin: Origin, state_dir: Path | None, data_dir: Path | None, addresses_file: Path) -> dict[str, str]:
    """Returns what a cluster adds to the reservation of its kubeconfig, for `_inspect_kubeconfig`. It has no secret."""
    paths = {"state_dir": state_dir, "data_dir": data_dir, "addresses_file": addresses_file}
    return {"origin": origin, **{name: str(path.absolute()) for name, path in paths.items() if path is not None}}


def _inspect_kubeconfig(path: Path) -> Target | None:
    """Returns the running cluster of this user that has reserved a kubeconfig; None if there is none."""
    try:
        note = json.loads(read_note(path))
    except OSError, ValueError:  # also without a note
        return None
    target = Target(Origin(note.get("origin", Origin.OTHER)), path.absolute(), url=note["url"], pid=note["pid"])
    if target.origin is Origin.OTHER:
        return target

    data_dir = Path(note["data_dir"]) if "data_dir" in note else None
    target = target._replace(
        data_dir=data_dir, is_in_memory=data_dir is None, addresses_file=Path(note["addresses_file"])
    )
    if "state_dir" in note:
        # The user may have deleted that directory, and another cluster may have it by now.
        with suppress(ClusterError, OSError):
            recorded = inspect_state_dir(Path(note["state_dir"]))
            if recorded.pid == target.pid:
                target = target._replace(state_dir=recorded.state_dir)
    return target


def _find_exported() -> tuple[Target | None, Path | None]:
    """Examines the first file of ours in KUBECONFIG. Returns its cluster if that runs, and else the file."""
    for name in filter(None, os.environ.get("KUBECONFIG", "").split(os.pathsep)):
        if target := _inspect_kubeconfig(Path(name)):
            return target, None
        with suppress(FileNotFoundError):  # the working directory was deleted
            if _was_ours(path := Path(name).absolute()):
                return None, path
    return None, None


def _was_ours(path: Path) -> bool:
    """Returns whether a kubeconfig that is not reserved was that of a cluster, and the user has not replaced it since."""
    if path.parent.name != KUBECONFIG.parent.name and not was_reserved(path):
        return False
    try:
        return OWN_CONTEXT in read_file(path).splitlines()  # a cluster that is killed leaves the file behind
    except OSError:
        return True


def _list_local(*, has_default: bool) -> list[Target]:
    """Returns the running clusters that have their kubeconfig in ./.kvcluster. Raises UnsafePathError."""
    if not os.path.lexists(KUBECONFIG.parent):  # also if the working directory was deleted, or is not accessible
        return []
    paths = [path for path in sorted(KUBECONFIG.parent.glob("*")) if is_reserved(path)]
    try:
        # A kubeconfig can name a command to run.
        check_own_dir(KUBECONFIG.parent, way_out="name a kubeconfig with --kubeconfig")
    except UnsafePathError:
        if paths or not has_default:  # otherwise it has no cluster, and is no reason to reject the default one
            raise
    return [target for path in paths if (target := _inspect_kubeconfig(path))]
