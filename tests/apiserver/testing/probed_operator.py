"""replica_operator.py with a health server on port 8081, and with an election that it waits for.

    http, tcp or grpc  the kind of the health server
    localhost          the server listens only at 127.0.0.1
    elect              it watches only when it holds the Lease `leader`
    ready-as-leader    the HTTP server responds with 500 until then

With VERSION=unready, the HTTP server responds with 500, the TCP port stays closed, and the gRPC server says NOT_SERVING.
"""

import http.server
import json
import signal
import socket
import threading
import time
from concurrent.futures import ThreadPoolExecutor

from replica_operator import FLAGS, LEASES, POD, VERSION, lead, send, stop, watch

HOST, PORT = "127.0.0.1" if "localhost" in FLAGS else "0.0.0.0", 8081
is_leader = threading.Event()


class Health(http.server.BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        is_ready = VERSION != "unready" and (is_leader.is_set() or "ready-as-leader" not in FLAGS)
        self.send_response(200 if is_ready else 500)
        self.end_headers()

    def log_message(self, *_: object) -> None:
        pass


def serve_health() -> object:
    if "grpc" in FLAGS:
        import grpc  # noqa: PLC0415 - slow to load

        status = b"\x08\x02" if VERSION == "unready" else b"\x08\x01"
        methods = {"Check": grpc.unary_unary_rpc_method_handler(lambda request, context: status)}
        server = grpc.server(
            ThreadPoolExecutor(1), [grpc.method_handlers_generic_handler("grpc.health.v1.Health", methods)]
        )
        server.add_insecure_port(f"{HOST}:{PORT}")
        server.start()
        return server
    if "http" in FLAGS:
        threading.Thread(target=http.server.HTTPServer((HOST, PORT), Health).serve_forever, daemon=True).start()
    if "tcp" in FLAGS and VERSION != "unready":
        return socket.create_server((HOST, PORT))
    return None


signal.signal(signal.SIGTERM, stop)
print("started in", POD, flush=True)
health_server = serve_health()
while "elect" in FLAGS:
    lead()
    if json.load(send("GET", f"{LEASES}/leader"))["spec"].get("holderIdentity") == POD:
        break
    time.sleep(0.3)
is_leader.set()
while True:
    watch()
