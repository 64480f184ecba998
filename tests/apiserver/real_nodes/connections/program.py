"""The program of the pods. Without an argument, it serves port 8080.

Its argument is JSON with a host and a port for each entrance. It tries all at once, and prints their fates.
"""

import json
import socket
import sys
import threading


def serve_datagrams():
    server = socket.socket(type=socket.SOCK_DGRAM)
    server.bind(("", 8080))
    while True:
        server.sendto(b"open", server.recvfrom(10)[1])


def dial(entrance, host, port, timeout_s):
    with socket.socket(type=socket.SOCK_DGRAM if entrance == "UDP flow" else socket.SOCK_STREAM) as client:
        client.settimeout(timeout_s)
        try:
            if entrance == "UDP flow":
                client.bind(("", 4000))
            client.connect((host, port))
            if entrance == "UDP flow":
                client.send(b"?")
        except socket.gaierror:
            return "unknown"
        except TimeoutError:
            return "silent"
        try:
            return "open" if entrance == "API" else client.recv(100).decode()
        except TimeoutError:
            return "silent" if entrance == "UDP flow" else "accepted, and then silent"


def record(entrance, *arguments):
    try:
        fates[entrance] = dial(entrance, *arguments)
    except ConnectionRefusedError:
        fates[entrance] = "refused"
    except OSError as error:
        fates[entrance] = repr(error)


if len(sys.argv) == 1:
    threading.Thread(target=serve_datagrams, daemon=True).start()
    listener = socket.create_server(("", 8080))
    while True:
        with listener.accept()[0] as connection:
            connection.send(b"open")

fates = {}
threads = [threading.Thread(target=record, args=(name, *end)) for name, end in json.loads(sys.argv[1]).items()]
for thread in threads:
    thread.start()
for thread in threads:
    thread.join()
print(json.dumps(fates))
