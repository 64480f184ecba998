"""The names of our metrics are compared with those of a real etcd."""

from __future__ import annotations

import asyncio
import re
from pathlib import Path

import pytest

from tests.helpers.processes import find_binary
from tests.kvcluster.differential.recording import read_metric_types
from tests.kvcluster.differential.sides import serving

pytestmark = pytest.mark.skipif(find_binary("etcd") is None, reason="etcd is not installed")

MISSING = {
    r"go_.*|promhttp_.*|etcd_server_go_version|process_(virtual_memory_max|network)_.*": "measured by Go's runtime and libraries",
    r"etcd_grpc_proxy_.*|etcd_debugging_store_.*": "for the proxy and the API of etcd 2, which do not exist here",
    r"etcd_(debugging_)?(disk_backend|disk_defrag|snap|mvcc_(db|hash|index))_.*": "steps of work in etcd's database file",
    r"etcd_server_(apply_duration_seconds|slow_.*|heartbeat_send_failures_total|read_indexes_failed_total)"
    r"|etcd_debugging_server_watch_send_loop_.*|etcd_disk_wal_write_duration_seconds": "not measured,"
    " because it would slow down every request",
    r"etcd_debugging_(lease|server_lease)_.*|etcd_debugging_mvcc_(pending_events|range|total_put).*"
    r"|grpc_server_msg_.*|etcd_debugging_auth_revision|etcd_disk_wal_write_bytes_total"
    r"|etcd_server_feature_enabled"
    r"|etcd_server_(learner_promote_successes|snapshot_apply_in_progress_total)": "not counted: no known dashboard shows it",
}
"""Metrics of etcd that we do not have on purpose, as regular expressions, with the reasons."""


async def test_metrics_are_missing_only_on_purpose(tmp_path: Path):
    async with serving("etcd", tmp_path) as etcd, serving("native", tmp_path) as ours:
        theirs, own = await asyncio.gather(read_metric_types(etcd), read_metric_types(ours))
    missing = theirs.keys() - own.keys()
    assert not [name for name in missing if not any(re.fullmatch(pattern, name) for pattern in MISSING)]
    assert not [pattern for pattern in MISSING if not any(re.fullmatch(pattern, name) for name in missing)]
