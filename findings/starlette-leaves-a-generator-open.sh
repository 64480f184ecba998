#!/bin/sh
# If a client disconnects from a StreamingResponse, Starlette does not close the generator. A generator that is stopped at a `yield`
# keeps its lock, file or connection until the cyclic garbage collector runs, which may be never in an idle server. That concerns
# blocking generators, and async ones behind a BaseHTTPMiddleware that only passes the request on.
#
# Guess: a disconnect ends the generator, so its `with` and `finally` blocks run at once.
# Seen with Starlette 1.11.2, anyio 4.17.0, uvicorn 0.58.0 and Python 3.11: only the generator that is stopped at an `await` ends.
# The other two are open 3 seconds after the disconnect, and end at `gc.collect()`.
set -eu
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
cd "$folder"
python3 -m venv env
env/bin/pip install --quiet starlette==1.11.2 anyio==4.17.0 uvicorn==0.58.0

cat > disconnect.py <<'PYTHON'
import asyncio, gc, socket, threading, time
import uvicorn
from starlette.applications import Starlette
from starlette.middleware.base import BaseHTTPMiddleware
from starlette.responses import StreamingResponse
from starlette.routing import Route

async def at_await(lock):
    with lock:
        while True:
            yield b"data"
            await asyncio.sleep(0.1)

def blocking(lock):
    with lock:
        while True:
            yield b"data"
            time.sleep(0.1)

async def at_yield(lock):
    with lock:
        while True:
            yield b"data" * 10000

async def disconnect(generate, has_middleware):
    lock = threading.Lock()

    async def stream(request):
        return StreamingResponse(generate(lock))

    app = Starlette(routes=[Route("/", stream)])
    if has_middleware:
        app.add_middleware(BaseHTTPMiddleware, dispatch=lambda request, call_next: call_next(request))
    listener = socket.create_server(("127.0.0.1", 0))
    server = uvicorn.Server(uvicorn.Config(app, log_level="error"))
    serving = asyncio.create_task(server.serve([listener]))
    reader, writer = await asyncio.open_connection(*listener.getsockname())
    writer.write(b"GET / HTTP/1.1\r\nHost: localhost\r\n\r\n")
    await reader.readuntil(b"data")
    assert lock.locked()

    gc.collect()
    writer.close()
    await asyncio.sleep(3)
    after_disconnect = lock.locked()
    gc.collect()
    await asyncio.sleep(0.5)
    print(f"{generate.__name__}: held after the disconnect {after_disconnect}, after gc.collect() {lock.locked()}")
    server.should_exit = True
    await serving

asyncio.run(disconnect(at_await, has_middleware=False))
asyncio.run(disconnect(blocking, has_middleware=False))
asyncio.run(disconnect(at_yield, has_middleware=True))
PYTHON
seen=$(env/bin/python disconnect.py)
echo "$seen"
[ "$seen" = "at_await: held after the disconnect False, after gc.collect() False
blocking: held after the disconnect True, after gc.collect() False
at_yield: held after the disconnect True, after gc.collect() False" ]
