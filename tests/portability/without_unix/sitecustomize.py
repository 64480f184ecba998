"""Hides what only Unix has from every Python process that has this directory on its PYTHONPATH.

The lists follow the notes "Availability: Unix" of Python's documentation. This finds uses of those names; it does not
imitate how another operating system behaves.
"""

import asyncio
import importlib
import os
import select
import shutil
import signal
import socket
import sys
import time
from types import SimpleNamespace

import psutil  # noqa: F401 - on Windows, it loads an implementation that needs none of the hidden names

MODULES = "fcntl grp pty pwd readline resource syslog termios tty uvloop"
ATTRIBUTES = {
    os: "O_CLOEXEC O_DIRECTORY O_DSYNC O_NOFOLLOW O_NONBLOCK O_PATH O_SYNC WNOHANG chown fchmod fchown fdatasync fork "
    "getegid geteuid getgid getloadavg getpgid getuid killpg lockf mkfifo nice posix_fadvise posix_fallocate pread "
    "pwrite sched_getaffinity set_blocking setsid statvfs sysconf uname wait writev",
    select: "epoll poll",
    signal: "SIGALRM SIGCHLD SIGCONT SIGHUP SIGKILL SIGPIPE SIGQUIT SIGSTOP SIGUSR1 SIGUSR2 SIGWINCH alarm "
    "pthread_kill pthread_sigmask setitimer sigwait",
    socket: "AF_UNIX MSG_DONTWAIT SO_PEERCRED SO_REUSEPORT TCP_NOTSENT_LOWAT",
    time: "clock_gettime pthread_getcpuclockid tzset",
    asyncio: "open_unix_connection start_unix_server",
    # The methods of the base class remain, and raise NotImplementedError.
    asyncio.SelectorEventLoop: "add_signal_handler create_unix_connection create_unix_server remove_signal_handler",
}

# On Windows, these functions of the standard library work without the hidden names.
os.environ.setdefault("HOME", os.path.expanduser("~"))
socket.socketpair.__defaults__ = (socket.AF_UNIX, socket.SOCK_STREAM, 0)
os.supports_dir_fd.clear()
importlib.reload(shutil)  # it chooses its implementation of rmtree by that set when it is imported
os.process_cpu_count = os.cpu_count


def disk_usage(path, statvfs=os.statvfs):
    """On Windows, shutil.disk_usage has an implementation without os.statvfs."""
    status = statvfs(path)
    return SimpleNamespace(total=status.f_blocks * status.f_frsize, free=status.f_bavail * status.f_frsize)


shutil.disk_usage = disk_usage

sys.modules.update(dict.fromkeys(MODULES.split()))
for owner, names in ATTRIBUTES.items():
    for name in names.split():
        if hasattr(owner, name):
            delattr(owner, name)
