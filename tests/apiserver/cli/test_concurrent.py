"""Concurrent `apiserver nodes` processes choose their node names under a lock."""

from __future__ import annotations

import asyncio
from contextlib import ExitStack

from apiserver.cli import nodes


async def test_nodes_whose_api_server_is_gone_let_others_choose(monkeypatch):
    monkeypatch.setattr(nodes, "REGISTER_S", 0.0)
    ended = asyncio.Event()
    turn = ExitStack()
    turn.callback(ended.set)
    running = asyncio.create_task(nodes._run(asyncio.Event().wait(), asyncio.Event().wait(), turn))
    await ended.wait()
    running.cancel()
