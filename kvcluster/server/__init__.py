"""The etcd server: event loop, sockets and HTTP around a member.

server                              the public class `Server`: a member's lifecycle, and its clients in this process
member_server, joining              builds everything from a configuration; joins an existing cluster
assembly                            the parts of a member that in-process clusters build too
start_gate, transitions             hold clients at the start, and dismiss the waiters for locks at the stop
driver                              runs the member, once per event loop iteration
event_log, peer_monitor             log elections, membership changes and lost peers
data_dir, disk_writer, restoring    the WAL on disk; restores a snapshot into a data directory
own_files                           tells our files in a data directory from the user's, and finds an unfinished restore
snapshot_file                       checks and reads the file of `snapshot save`
compactor                           auto-compaction
listener, connections               the client port, and its gRPC connections
keepalive                           drops dead clients, and those that ping too often
http/                               HTTP on the client port: the JSON gateway and the health checks
metrics                             the response of /metrics
grpcio_transport                    the same gRPC methods served by grpc.aio, for comparison

Further modules:

disk_policy  decides when a member's disk is full, when to reclaim space, and when to raise and disarm NOSPACE (decision 0049)
disk_space   polls and frees a member's disk, when disk_policy.py or Defragment asks for it (decision 0049)
lease_clock  measures the time of leases for a member, which reads no clock
queued_call  a gRPC call that queues its responses until a coroutine writes them (implements wire.ServiceCall)

Modules are imported on first use, because an embedded member needs few of them.

Upstream: server/embed.
"""

lazy from kvcluster.member.restore import describe_backup
lazy from kvcluster.rpc import SERVER_VERSION
lazy from kvcluster.server.assembly import build_member_config
lazy from kvcluster.server.data_dir import check_data_format, find_peer_url
lazy from kvcluster.server.driver import Driver
lazy from kvcluster.server.listener import ClientListener
lazy from kvcluster.server.member_server import MemberServer
lazy from kvcluster.server.own_files import check_restore_finished
lazy from kvcluster.server.restoring import (
    NotEmptyError,
    extract_database,
    marking_restore,
    open_database,
    restore_snapshot,
)
lazy from kvcluster.server.server import Server
