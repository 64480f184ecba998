"""The timeout that all tests share."""

import os

_setting = os.environ.get("KVCLUSTER_TEST_WAIT_S") or "200"
if not _setting.isdecimal() or int(_setting) == 0:
    raise ValueError(f"KVCLUSTER_TEST_WAIT_S must be a positive whole number of seconds, not {_setting!r}")

WAIT_S = int(_setting)
"""The timeout for every wait in a test. A busy host may need minutes, and only failing tests wait that long.

The environment variable KVCLUSTER_TEST_WAIT_S shortens it, for runs in which failures are expected.
"""
