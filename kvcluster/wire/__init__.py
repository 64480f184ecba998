"""Sans-I/O HTTP/2 and gRPC framing for clients and servers. The hpack library does header compression.

method      the interface between services and transports
server      ServerConnection: receives requests, calls handlers, sends responses
client      ClientConnection: sends requests, receives responses
http2       receives frames, for both (RFC 9113)
outbox      sends frames, with flow control
stream, frames, blocks, metadata, codes, limits, call_counts    one concept each
"""

from kvcluster.wire import codes
from kvcluster.wire.call_counts import CallCounts
from kvcluster.wire.client import CLIENT_LIMITS, ClientConnection, ClientStream, Outcome
from kvcluster.wire.frames import PREFACE
from kvcluster.wire.limits import WireLimits
from kvcluster.wire.metadata import Metadata, parse_timeout
from kvcluster.wire.method import (
    BIDI,
    HIGH_WATER_BYTES,
    LOW_WATER_BYTES,
    SERVER_STREAM,
    UNARY,
    Methods,
    RpcMethod,
    ServerStreamHandler,
    ServiceCall,
)
from kvcluster.wire.server import ServerConnection
