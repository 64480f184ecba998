#!/bin/sh
# A server on uvloop accepts one connection in each turn of the event loop, whatever its backlog is. After a burst, the last client
# of a busy server therefore waits for as many turns as there are clients, although its TCP connection is established.
#
# Guess: as with asyncio's own loop, one turn accepts all waiting connections, up to the backlog.
# Seen with uvloop 0.23.0 and Python 3.11 on Linux: 100 waiting clients need 100 turns. asyncio's own loop needs 3.
set -eu
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
cd "$folder"
python3 -m venv env
env/bin/pip install --quiet uvloop==0.23.0

cat > burst.py <<'PYTHON'
import asyncio, socket
import uvloop

async def count_turns():
    protocols = []

    def build():
        protocols.append(asyncio.Protocol())
        return protocols[-1]

    server = await asyncio.get_running_loop().create_server(build, "127.0.0.1", 0, backlog=1024)
    clients = [socket.create_connection(server.sockets[0].getsockname()) for _ in range(100)]
    turns = 0
    while len(protocols) < len(clients):
        await asyncio.sleep(0)
        turns += 1
    return turns

print("asyncio:", asyncio.run(count_turns()))
print("uvloop:", uvloop.run(count_turns()))
PYTHON
seen=$(env/bin/python burst.py)
echo "$seen"
[ "$seen" = "asyncio: 3
uvloop: 100" ]
