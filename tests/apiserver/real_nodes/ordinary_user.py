"""Runs the stand-in for kind as an ordinary user, as a hosted runner does, even if the tests run as root."""

from __future__ import annotations

import os
import pwd
import shlex
import stat
import subprocess
import sys
from pathlib import Path

from kvcluster.support.process.interpreter import CODE_DIR
from tests.apiserver.cli.stand_in import Kind

USER = "nobody"


class OrdinaryKind(Kind):
    """Runs `kind`, and so the cluster, as the user nobody. Clients such as kubectl keep the user of the tests.

    The host is not changed. Each command gets a mount namespace, in which that user has subordinate IDs and can read our code.

    Args:
        directory: An empty directory that all users can enter.
        has_subordinate_ids: Whether /etc/subuid and /etc/subgid name the user. Only root can choose that.
    """

    def __init__(self, directory: Path, *, has_subordinate_ids: bool = True) -> None:
        home = directory / "home"
        home.mkdir(mode=0o700)
        super().__init__(home)
        self._prefix: list[str] = []
        if os.getuid() != 0:
            return

        user = pwd.getpwnam(USER)
        for path in (home, *home.rglob("*")):
            os.chown(path, user.pw_uid, user.pw_gid)
        ids = directory / "subordinate-ids"
        ids.write_text(f"{USER}:300000:65536\n" if has_subordinate_ids else "")
        mounts = [(ids, Path("/etc/subuid")), (ids, Path("/etc/subgid")), *_prepare_code_mounts(directory / "mounts")]
        script = [shlex.join(["mount", "--rbind", str(source), str(target)]) for source, target in mounts]
        script.append(f'exec setpriv --reuid={user.pw_uid} --regid={user.pw_gid} --clear-groups "$@"')
        self._prefix = ["unshare", "--mount", "sh", "-ec", "\n".join(script), "sh"]

    def __call__(self, arguments: str, stdin: str = "", **variables: str) -> subprocess.CompletedProcess[str]:
        return self.run([*self._prefix, "kind", *arguments.split()], stdin, **variables)


def _prepare_code_mounts(scratch: Path) -> list[tuple[Path, Path]]:
    """Returns the bind mounts, as (source, target), after which all users can read Python and our packages.

    These may be below a private directory such as /root. That directory is covered with a public one that has only them.
    """
    mounts, covers = [], {}
    for name in (sys.base_prefix, sys.prefix, f"{CODE_DIR}/apiserver", f"{CODE_DIR}/kvcluster"):
        needed = Path(name).resolve()
        private = [parent for parent in needed.parents if not parent.stat().st_mode & stat.S_IXOTH]
        if private:
            mount_point = scratch / needed.relative_to("/")
            mount_point.mkdir(parents=True, exist_ok=True)
            mounts.append((needed, mount_point))
            outermost = private[-1]
            covers[scratch / outermost.relative_to("/")] = outermost
    return [*mounts, *covers.items()]
