"""Names and removes the cgroup that contains the pods of one cluster. Only root's containerd creates it.

A cgroup outlives its processes, so a killed cluster leaves it behind. It is named after a temporary directory of the cluster.
That name is random, and a background cluster records it before any use. So `apiserver down` finds this cgroup, and no other.

Nobody runs `down` for a foreground cluster. So each cluster also keeps a locked file that is named after its cgroup, from before
the cgroup exists. An unlocked file proves that its cluster has ended. An empty cgroup proves nothing, because its
cluster may have no pods at the moment.
"""

from __future__ import annotations

import os
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from kvcluster.support.files.file_locks import acquire_lock_file, try_lock

MOUNT_POINT = Path("/sys/fs/cgroup")
"""The hierarchy of cgroup v2, or the directory that has one hierarchy for each controller of cgroup v1."""
_PARENT = "/k8s.io"
_PREFIX = "kvcluster-"


def name_cgroup(private_dir: Path) -> str:
    """Returns the cgroup that belongs to a PrivateDir, such as "/k8s.io/kvcluster-Xq3_k9Zw"."""
    return f"{_PARENT}/{_PREFIX}{private_dir.name}"


def remove_cgroup(cgroup: str) -> list[str]:
    """Removes a cgroup and those below it from all hierarchies. It signals no process.

    Returns:
        Each directory that is left, with the cause in parentheses. The kernel keeps a cgroup that still has a process.
    """
    left = []
    for hierarchy in (MOUNT_POINT, *MOUNT_POINT.glob("*/")):
        for directory, _, _ in os.walk(f"{hierarchy}{cgroup}", topdown=False):
            try:
                os.rmdir(directory)
            except FileNotFoundError:
                pass  # another process has removed it
            except OSError as error:
                left.append(f"{directory} ({error.strerror})")
    return left


@contextmanager
def claim_cgroup(cgroup: str, claims_dir: Path) -> Iterator[None]:
    """Records that this process uses a cgroup. Before and after the block, it removes the cgroups of clusters that have ended.

    Args:
        cgroup: A result of `name_cgroup`, which does not exist yet.
        claims_dir: An existing directory for the locked files, to which no other user can write.

    Raises:
        OSError: The file cannot be created.
    """
    _remove_abandoned_cgroups(claims_dir)
    name = os.path.basename(cgroup)
    # The file gets its name only when it is locked. Otherwise, another cluster could take it for an abandoned one.
    unnamed = claims_dir / f".{name}"
    release = acquire_lock_file(unnamed)
    try:
        unnamed.rename(claims_dir / name)
        yield
    finally:
        release()
        _remove_abandoned_cgroups(claims_dir)


def _remove_abandoned_cgroups(claims_dir: Path) -> None:
    """Removes each unlocked file with its cgroup. If the cgroup still has a process, both are left to a later cluster."""
    for claim in claims_dir.glob(f"{_PREFIX}*"):
        with suppress(FileNotFoundError):  # another cluster has removed it
            if (lock := try_lock(claim)) is not None:
                try:
                    if not remove_cgroup(f"{_PARENT}/{claim.name}"):
                        claim.unlink()
                finally:
                    os.close(lock)
