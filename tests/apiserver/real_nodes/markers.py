"""Skips tests on hosts that lack a package for real nodes."""

import pytest

from apiserver.real_nodes.runtimes.requirements import missing_packages

needs_nftables = pytest.mark.skipif("nftables" in missing_packages("process"), reason="nftables is not installed")
"""For tests of Services on real nodes."""
