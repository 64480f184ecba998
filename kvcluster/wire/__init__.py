"""Sans-I/O HTTP/2 and gRPC framing for clients and servers.

method         the interface between services and transports
server         ServerConnection: receives requests, calls handlers, sends responses
client         ClientConnection: sends requests, receives responses
pipeline       cheap unary calls, for a load generator
http2          parses received frames, for clients and servers (RFC 9113)
plain_requests the streams of an HTTP/2 server or client without gRPC
http_head      the head of a plain HTTP request beside gRPC calls
outbox         sends frames, with flow control
backlog        backpressure for unary calls
intake         the limits on unfinished requests, for all protocols
unfinished     flow control for unfinished gRPC requests
stream         the state of one stream
messages       gRPC messages in a stream
frames         frame constants and encoding
blocks         HPACK header blocks
huffman        the Huffman code of HPACK
compression    gzip for requests
metadata       gRPC metadata and timeouts
codes          gRPC status codes
limits         the limits of a connection
call_counts    call counters, for metrics
waiting        the input of streams that waits for a later turn, while the other calls of their connections go on

Upstream: grpc-go's internal/transport.
"""

from kvcluster.wire import codes
from kvcluster.wire.backlog import Backlog, ServerBacklog
from kvcluster.wire.call_counts import CallCounts
from kvcluster.wire.frames import PREFACE
from kvcluster.wire.intake import SMALL_BYTES, Grants, ServerIntake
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

# An embedded member has no connections.
lazy from kvcluster.wire.client import CLIENT_LIMITS, ClientConnection, ClientStream, Outcome
lazy from kvcluster.wire.limits import WireLimits
lazy from kvcluster.wire.pipeline import Pipeline
lazy from kvcluster.wire.server import ServerConnection
