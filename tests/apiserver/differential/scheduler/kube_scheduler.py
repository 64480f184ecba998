"""Runs kube-scheduler, and reads its log."""

from __future__ import annotations

import asyncio
import json
import os
import re
from collections import deque
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from pathlib import Path
from typing import NamedTuple

from apiserver.client import Object
from benchmarks.control_planes import find_binary

LINE_TIMEOUT_S = 120.0
"""How long to wait for an expected line. It is reached only if kube-scheduler has not done what the recorder expects."""
_LINE = re.compile(r'\] "([^"]*)"(.*)')
_VALUE = re.compile(r' (\w+)=(?:"((?:[^"\\]|\\.)*)"|(\S*))')


class Line(NamedTuple):
    """A structured log line, such as `"Plugin scored node for pod" pod="one/pod-1" score=75`."""

    message: str
    values: dict[str, str]


class Log:
    """The log of a running kube-scheduler. `has_error` tells whether a line so far has reported an error for a pod."""

    def __init__(self, stream: asyncio.StreamReader) -> None:
        self.has_error = False
        self._stream = stream
        self._tail: deque[str] = deque(maxlen=20)  # for the error message

    async def read_until(self, *messages: str, **values: str) -> list[Line]:
        """Returns the lines up to and including the first one that has one of the messages, and all of the values."""
        lines = []
        with suppress(TimeoutError):
            async with asyncio.timeout(LINE_TIMEOUT_S):
                async for data in self._stream:
                    self._tail.append(data.decode())
                    found = _LINE.search(self._tail[-1])
                    if found is None:
                        continue
                    line = Line(found[1], {key: quoted or plain for key, quoted, plain in _VALUE.findall(found[2])})
                    lines.append(line)
                    if line.message == "Error scheduling pod; retrying":
                        self.has_error = True
                    if line.message in messages and values.items() <= line.values.items():
                        return lines
        raise RuntimeError(f"kube-scheduler did not log one of {messages} with {values}:\n{''.join(self._tail)}")


@asynccontextmanager
async def kube_scheduler(kubeconfig: Path, configuration: Object, flags: list[str]) -> AsyncIterator[Log]:
    """Runs a kube-scheduler. It lists all objects before it schedules the first pod."""
    path = kubeconfig.with_name("scheduler.json")
    settings = {
        "clientConnection": {"kubeconfig": str(kubeconfig), "qps": 3000, "burst": 5000},
        "leaderElection": {"leaderElect": False},
    }
    path.write_text(json.dumps(configuration | settings))
    process = await asyncio.create_subprocess_exec(
        find_binary("kube-scheduler"),
        f"--config={path}",
        "--secure-port=0",
        *flags,
        stderr=asyncio.subprocess.PIPE,
        env=os.environ | {"GOMAXPROCS": "1", "GOGC": "400"},  # it gets one pod at a time
        limit=2**20,
    )
    assert process.stderr is not None
    try:
        yield Log(process.stderr)
    finally:
        if process.returncode is None:
            process.kill()
        await process.communicate()
