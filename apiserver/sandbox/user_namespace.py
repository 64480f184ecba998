"""Runs the command in its arguments in a new user namespace. Start it with an isolated `python_command`."""

import os
import sys

from apiserver.sandbox.kernel import unshare_users


def main() -> None:
    unshare_users()
    os.execvp(sys.argv[1], sys.argv[1:])
