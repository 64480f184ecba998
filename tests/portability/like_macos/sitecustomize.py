"""Makes every Python process that has this directory on its PYTHONPATH take our code paths for macOS.

The kernel is still Linux. test_host_ports.py imitates how the sockets of macOS differ.
"""

# These modules choose their implementation when they are imported, and need the one for Linux.
import asyncio  # noqa: F401
import ctypes.util  # noqa: F401
import fcntl
import shutil  # noqa: F401
import sys
import sysconfig
import urllib.request  # noqa: F401

import psutil  # noqa: F401

sysconfig.get_config_vars()  # loads a module whose name contains the platform
sys.platform = "darwin"
fcntl.F_FULLFSYNC = fcntl.F_GETFD  # only macOS has this command; no test here depends on a sync
