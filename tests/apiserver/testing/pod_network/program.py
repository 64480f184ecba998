"""The program of the containers. `serve PORT...` answers with its host name and its client's address.

`ask [tcp|udp] HOST PORT [SECONDS]` prints that answer, or how the attempt has failed. `until HOST PORT` retries until it has one.
`reach HOST PORT` retries until a connection opens.
"""

import errno
import socket
import sys
import threading
import time


def serve_tcp(server):
    while True:
        connection, peer = server.accept()
        with connection:
            size = 0
            while data := connection.recv(1 << 20):
                size += len(data)
            connection.sendall(f"{socket.gethostname()} {peer[0]} {size}".encode())


def serve_udp(server):
    while True:
        data, peer = server.recvfrom(65535)
        server.sendto(f"{socket.gethostname()} {peer[0]} {len(data)}".encode(), peer)


def ask(protocol, host, port, timeout_s=200, size=1):
    with socket.socket(type=socket.SOCK_STREAM if protocol == "tcp" else socket.SOCK_DGRAM) as connection:
        connection.settimeout(float(timeout_s))
        try:
            connection.connect((host, int(port)))
            connection.sendall(bytes(int(size)))
            if protocol == "tcp":
                connection.shutdown(socket.SHUT_WR)
            return connection.recv(200).decode()
        except socket.gaierror:
            return "unknown"
        except TimeoutError:
            return "hangs"
        except OSError as error:
            return errno.errorcode[error.errno]


mode, *words = sys.argv[1:]
if mode == "serve":
    for word in words:
        datagrams = socket.socket(type=socket.SOCK_DGRAM)
        datagrams.bind(("", int(word)))
        threading.Thread(target=serve_udp, args=(datagrams,)).start()
        threading.Thread(target=serve_tcp, args=(socket.create_server(("", int(word))),)).start()
    threading.Event().wait()
elif mode == "reach":
    while socket.socket().connect_ex((words[0], int(words[1]))):
        time.sleep(0.1)
elif mode == "until":
    while " " not in (answer := ask("tcp", *words)):
        time.sleep(0.1)
    print(answer)
else:
    print(ask(*words))
