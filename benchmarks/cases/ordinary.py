"""Ordinary work on one member: twelve phases of etcd's own Go client (ordinary.go), on 100,000 keys of 1 to 4 KB."""

from __future__ import annotations

from pathlib import Path

from benchmarks.case import Case, Figures, Side
from benchmarks.phases import build_client, list_metered_rows, list_rows, run_phases
from benchmarks.servers import etcd_name, start_store

CLIENT = Path(__file__).with_suffix(".go")
PHASES = {
    "put-one-caller": "a put of 256 bytes, from one caller",
    "txn-100-puts": "a transaction with 100 puts of 1 KB",
    "get-then-swap-4k": "a get, then a compare-and-swap of 4 KB",
    "range-500": "a range of 500 keys",
    "range-500-keys-only": "a range of 500 keys with `keys_only`",
    "page-at-old-revision": "a page of 500 keys at an older revision",
    "count-100000": "the count of 100,000 keys",
    "oldest-of-500": "the oldest of 500 keys, as a lock asks",
    "lease-put-revoke": "a lease: grant, put and revoke",
    "put-100k-bytes": "a put of 100 KB",
    "delete-500": "a delete of 500 keys",
    "compact": "a physical compaction",
}
"""The titles of the phases of ordinary.go, in their order."""
COMMON_PHASES = ("put-one-caller", "txn-100-puts", "range-500")


def measure(side: Side) -> Figures:
    client = build_client(CLIENT)
    phases = list(PHASES)
    if side.is_quick:
        phases = phases[:1]
    with start_store(side.packages, meter=side.meter) as server:
        return run_phases([str(client), server.endpoint], phases, server.pids, side.meter)


CASE = Case(
    "ordinary",
    "How fast is the store at ordinary work?",
    measure,
    etcd_name,
    rows=list_rows(PHASES, COMMON_PHASES, "the store"),
    metered_rows=list_metered_rows(PHASES),
    headlines=["put-one-caller per_s"],
)
