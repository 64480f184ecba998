"""The timeout that all tests share."""

WAIT_S = 200
"""The timeout for every wait in a test. A busy host may need minutes, and only failing tests wait that long."""
