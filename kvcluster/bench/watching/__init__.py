"""Watch benchmarks: one writer, many watchers, and checks for delivery latency, loss, duplicates and order.

value_header  the timestamp and sequence number that prefix each value
selection     the watched and written keys, and the expected event counts
batch         the events of a payload, parsed once for all watchers that receive it
payload       decodes WatchResponses without protobuf, for speed
deliveries    measures latency, lag and skew; counts lost, duplicate and reordered events
phases        synchronizes the warm-up and the measurement between writer and readers
writer        sends the puts
history       the revisions of the puts, to distinguish compacted events from lost ones
stream        creates and resumes the watchers of one stream
reader        runs the watchers
scenario      schedules outages of watchers, compactions and leader changes; scenario_reader measures the catch-up
failover      moves the watchers of a failed member, and times the recovery
metrics       merges the partial results into the "watch" block of a result

Upstream: etcd's tools/benchmark/cmd/watch.go.
"""

from kvcluster.bench.watching.batch import Batch, BatchCache
from kvcluster.bench.watching.deliveries import Deliveries, Watchers
from kvcluster.bench.watching.metrics import merge, reader_partial_result
from kvcluster.bench.watching.phases import WriteReport, run_reader_phases, wait_for_readers
from kvcluster.bench.watching.reader import EventReader, Reader
from kvcluster.bench.watching.value_header import format_header, parse_header
from kvcluster.bench.watching.writer import Done, TimestampWriter
