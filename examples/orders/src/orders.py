"""Three programs around one Redis: `migrate` prepares it, `web` takes orders, and `worker` ships them.

A fourth, `load`, keeps asking the web server for the orders.
"""

import json
import os
import signal
import socket
import sys
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.request import urlopen

RETRY_S = 0.2


def redis(*words, timeout_s=10):
    """Sends one command over a new connection, and returns the reply. Raises OSError."""
    with socket.create_connection((os.environ["DB_HOST"], 6379), timeout=timeout_s) as connection:
        parts = [str(word).encode() for word in words]
        connection.sendall(b"*%d\r\n" % len(parts) + b"".join(b"$%d\r\n%s\r\n" % (len(part), part) for part in parts))
        with connection.makefile("rb") as replies:
            return read_reply(replies)


def read_reply(replies):
    line = replies.readline().decode().strip()
    kind, value = line[:1], line[1:]
    if kind in ("", "-"):
        raise ConnectionError(value or "Redis closed the connection")
    if kind == "*":
        return [read_reply(replies) for _ in range(int(value))]
    if kind == "$":
        return None if value == "-1" else replies.read(int(value) + 2)[:-2].decode()
    return value


def retry(*words):
    while True:
        try:
            return redis(*words, timeout_s=2)
        except OSError as error:
            print(f"ERROR cannot reach the database: {error}", flush=True)
            time.sleep(RETRY_S)


def migrate():
    retry("SET", "schema", 1)
    print("the schema has version 1")


def worker():
    while True:
        for _, item in filter(None, [retry("BLPOP", "queue", 1)]):
            retry("HSET", "orders", item, "shipped")


class Handler(BaseHTTPRequestHandler):
    def do_GET(self):
        try:
            if redis("GET", "schema") is None:
                raise ConnectionError("the migration has not run")
            fields = redis("HGETALL", "orders")
        except OSError as error:
            self.respond(503, str(error))
        else:
            self.respond(200, dict(zip(fields[::2], fields[1::2], strict=True)))

    def do_POST(self):
        item = self.path.removeprefix("/orders/")
        redis("HSET", "orders", item, "new")
        redis("RPUSH", "queue", item)
        self.respond(201, item)

    def respond(self, status, body):
        self.send_response(status)
        self.send_header("Pod", socket.gethostname())
        self.end_headers()
        self.wfile.write(json.dumps(body).encode())


def web():
    ThreadingHTTPServer(("", 8080), Handler).serve_forever()


def load():
    """Prints the name of each pod that responds for the first time, and each request that is lost."""
    pods = set()
    while True:
        try:
            with urlopen("http://web/orders") as response:
                json.load(response)
        except (OSError, ValueError) as error:
            print(f"lost: {error}", flush=True)
            time.sleep(RETRY_S)
            continue
        if response.headers["Pod"] not in pods:
            pods.add(response.headers["Pod"])
            print(response.headers["Pod"], flush=True)


if __name__ == "__main__":
    signal.signal(signal.SIGTERM, lambda *_: sys.exit())  # process 1 ignores a signal that it does not handle
    {"migrate": migrate, "web": web, "worker": worker, "load": load}[sys.argv[1]]()
