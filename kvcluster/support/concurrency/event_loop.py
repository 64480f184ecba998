"""Chooses the event loop for the processes that we own: the commands, and the workers of the load tester."""

from __future__ import annotations

import asyncio


def new_fastest_loop() -> asyncio.AbstractEventLoop:
    """Returns a new event loop of uvloop, or one of asyncio where uvloop is not installed, as on Windows."""
    try:
        import uvloop  # noqa: PLC0415 - Unix only
    except ImportError:
        return asyncio.SelectorEventLoop()  # the default loop of Windows lacks `add_reader`
    return uvloop.new_event_loop()
