"""The server process: event loop, sockets and HTTP around a member.

server                              builds everything from a configuration; joining: for a member that joins a cluster
driver                              runs the member, once per turn of the event loop
data_dir, disk_writer            the log on disk; restoring: creates it from a snapshot
listener, connections               the client port, and its gRPC connections
http1, gateway, health, metrics     HTTP/1.1 on the client port
grpcio_transport                    the same gRPC methods served by grpc.aio, for comparison
"""

from kvcluster.member import describe_backup
from kvcluster.rpc import SERVER_VERSION
from kvcluster.server.data_dir import find_peer_url
from kvcluster.server.driver import Driver
from kvcluster.server.listener import ClientListener
from kvcluster.server.restoring import check_hash, restore_snapshot
from kvcluster.server.server import Server, build_member_config
