"""What a container gets besides its volumes if it runs the host's programs, on a real node or in a test.

apiserver/sandbox starts such a container from a ProcessSpec. The functions here do what a container runtime does with the
configuration of an image, for which the host stands.
"""

from __future__ import annotations

import errno
import os
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path

from kvcluster.support.files.user_files import read_file

PASSWD = "/etc/passwd"


def build_process_variables(
    of_image: Mapping[str, str], hostname: str, of_container: Mapping[str, str]
) -> dict[str, str]:
    """Returns the environment of a container's processes.

    The container's PATH names directories of its real image. So it follows the PATH that `of_image` has for the host's programs.
    """
    variables = {**of_image, "HOSTNAME": hostname, **of_container}
    variables["PATH"] = os.pathsep.join(filter(None, (of_image["PATH"], of_container.get("PATH"))))
    return variables


def build_user_files(user: int, group: int, home: str, name: str = "") -> dict[str, str]:
    """Returns the content of /etc/passwd by its path, unless the host's has an entry for the user. Many programs need one."""
    entries = ""
    with suppress(OSError):
        entries = read_file(Path(PASSWD)).decode(errors="replace")
    fields = [line.split(":") for line in entries.splitlines()]
    if any(entry[2:3] == [str(user)] and name in ("", entry[0]) for entry in fields):
        return {}
    return {PASSWD: f"{name or f'user{user}'}:x:{user}:{group}::{home}:/bin/sh\n{entries}"}


def describe_start_error(error: OSError, program: str) -> str:
    """Returns why a process has not started, in the words of other runtimes."""
    reason = (error.strerror or str(error)).lower().replace("$path", "$PATH")
    if error.filename == program:
        return f'exec: "{program}": {reason}'
    return f"{reason}: {error.filename}" if error.filename else reason


def is_program_missing(error: OSError, program: str) -> bool:
    return error.errno == errno.ENOENT and error.filename == program
