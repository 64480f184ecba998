"""Starts installer.py. This file is valid on any Python, because a user's `python` may be much older than ours."""

import sys

if sys.version_info < (3, 15):
    sys.exit("kvcluster needs Python 3.15 or newer: get it from python.org or with `uv python install 3.15`.")

import installer

installer.main()
