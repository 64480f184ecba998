"""Watch benchmarks: one writer, many watchers, and checks for delivery latency, loss, duplicates and order.

stamp        time and number of a write, at the beginning of the value
selection    which keys are watched and written, and how many events are expected
batch        the events of a payload, parsed once for all watchers that receive it
payload      decodes WatchResponses without protobuf, for speed
deliveries   counts latencies, lag, spread, and lost, duplicate or reordered events
phases       writer and readers agree on warm-up and end
writer, reader     the two sides of a run
metrics      merges the shares into the "watch" block of a result
"""

from kvcluster.bench.watching.batch import Batch, BatchMemo
from kvcluster.bench.watching.deliveries import Deliveries, Watchers
from kvcluster.bench.watching.metrics import merge, share_of
from kvcluster.bench.watching.phases import WriteReport, follow, wait_readers
from kvcluster.bench.watching.reader import EventReader, Reader
from kvcluster.bench.watching.selection import KeySelection
from kvcluster.bench.watching.stamp import read_stamp_text, stamp_text, stamp_value
from kvcluster.bench.watching.writer import Done, StampedWriter
