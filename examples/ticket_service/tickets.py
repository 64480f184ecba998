"""A service that hands out consecutive ticket numbers. Each of its processes embeds one durable member of the store.

    python tickets.py NAME --peers a=URL,b=URL,c=URL --data-dir DIR --secret-file FILE [--port PORT]

A client connects to any process, sends a line with the ID of its request, and receives a line with its number. The same ID
always gets the same number, so a client may retry at another process.
"""

from __future__ import annotations

import argparse
import asyncio
import signal
from contextlib import closing
from functools import partial

from kvcluster import Client, ClientClosedError, Server, ServerConfig, Stm, TransientError, run_stm
from kvcluster.errors import StoppedError

ATTEMPT_S = 1.0
"""The timeout of one attempt. A write that was on its way to a leader that has stopped gets no response."""
BACKOFF_S = 0.05


async def take_ticket(client: Client, request_id: bytes) -> bytes:
    """Returns the number for a request. Retries until there is a quorum. Raises StoppedError, ClientClosedError."""

    async def take(stm: Stm) -> bytes:
        number = await stm.get(b"tickets/" + request_id)
        if number is None:
            number = b"%d" % (int(await stm.get(b"last") or 0) + 1)
            stm.put(b"last", number)
            stm.put(b"tickets/" + request_id, number)
        return number

    while True:
        try:
            async with asyncio.timeout(ATTEMPT_S):
                return await run_stm(client, take)
        except StoppedError:  # this process's own member
            raise
        except TransientError, TimeoutError:
            # The write may have been applied nevertheless. Then the next attempt finds its ticket.
            await asyncio.sleep(BACKOFF_S)


async def respond(client: Client, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    with closing(writer):
        if request_id := (await reader.readline()).strip():
            try:
                writer.write(await take_ticket(client, request_id) + b"\n")
            except StoppedError, ClientClosedError:
                pass  # the connection closes without a response, and the client asks another process


async def serve(arguments: argparse.Namespace) -> None:
    peer_url = dict(peer.split("=") for peer in arguments.peers.split(","))[arguments.name]
    config = ServerConfig(
        name=arguments.name,
        data_dir=arguments.data_dir,
        initial_cluster=arguments.peers,
        listen_peer_urls=(peer_url,),
        initial_advertise_peer_urls=(peer_url,),
        peer_secret_file=arguments.secret_file,
        listen_client_urls=("http://127.0.0.1:0",),
        auto_compaction_retention="1h",
    )
    main_task = asyncio.current_task()
    asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, main_task.cancel)

    async with Server(config) as server:
        client = server.client()
        await server.ready()
        await client.get(b"last")  # a linearizable read returns only when this member has caught up
        with closing(await asyncio.start_server(partial(respond, client), "127.0.0.1", arguments.port)) as listener:
            print("ready on port", listener.sockets[0].getsockname()[1], flush=True)
            await server.wait_stopped()  # raises the reason if the member fails, or is removed


def main() -> None:
    parser = argparse.ArgumentParser(description="Runs one of the processes of the ticket service.")
    parser.add_argument("name", help="the name of this process in --peers")
    parser.add_argument("--peers", required=True, help="NAME=http://HOST:PORT of all processes, separated by commas")
    parser.add_argument("--data-dir", required=True)
    parser.add_argument("--secret-file", required=True, help="32 random bytes, the same for all processes")
    parser.add_argument("--port", type=int, default=0, help="the port for clients; by default a free one")
    try:
        asyncio.run(serve(parser.parse_args()))
    except asyncio.CancelledError, KeyboardInterrupt:
        pass  # SIGTERM or Ctrl-C


if __name__ == "__main__":
    main()
