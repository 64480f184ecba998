"""Simulated informers: each lists, watches from the list's resourceVersion, and re-watches when the watch closes.

    list ─▶ watch ─▶ lines … ─▶ the server closes it (timeout, after minutes) ─▶ watch from the last version seen
                        └─ the connection breaks: the run is interrupted

If that version has been compacted (410), the informer stops. It is reported as compacted, with all events that it lacks.

Upstream: the Reflector in client-go's tools/cache/reflector.go.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterable
from typing import Any

from kvcluster.bench.connections import LoadError
from kvcluster.bench.kube.api import TRANSPORT_ERRORS, Api, describe_transport_error
from kvcluster.bench.kube.lines import is_expired, make_receiver, parse_bookmark, parse_line
from kvcluster.bench.kube.objects import collection_path
from kvcluster.bench.watching import BatchCache, EventReader, Watchers, WriteReport
from kvcluster.bench.workloads import WorkerContext
from kvcluster.support.process.tasks import cancel_tasks


class Informers(EventReader):
    """The informers of one worker, each counted as one stream. `numbers` are their indexes within the whole run."""

    def __init__(self, context: WorkerContext, numbers: range) -> None:
        plan = context.plan
        super().__init__(context, watchers=len(numbers), streams=len(numbers))
        since_ns = context.now_ns()
        self.cache = BatchCache(lambda line: self.deliveries.register_batch(parse_line(line, since_ns)))
        self._numbers = numbers
        self._path = collection_path(plan.resource, plan.namespace)
        self._watchers = Watchers(len(numbers), lambda number: lambda key: True)
        self._versions = [""] * (len(numbers) + 1)
        """The resourceVersion of each informer's list or last bookmark; later events are in _watchers."""
        self._compacted: set[int] = set()
        self._tasks: list[asyncio.Task[None]] = []
        self._api: Api | None = None

    async def prepare(self) -> None:
        """Starts the informers and returns when all their watches are open. Raises LoadError."""
        api = self._api = Api(self._context.plan)
        for number in range(1, len(self._numbers) + 1):
            listed = await api.request("GET", self._path, server=self._server(number))
            self._versions[number] = str(listed.get("metadata", {}).get("resourceVersion", ""))
            if not self._versions[number].isdigit():
                raise LoadError(f"{self._path}: the list has no resourceVersion")
            response = await api.open_watch(self._watch_path(number), server=self._server(number))
            self._tasks.append(asyncio.create_task(self._watch(api, number, response)))

    def _server(self, number: int) -> int:
        return self._numbers[number - 1]

    def _watch_path(self, number: int) -> str:
        version = max(int(self._versions[number]), self._watchers.lasts[number])
        return f"{self._path}?watch=1&allowWatchBookmarks=true&resourceVersion={version}"

    async def _watch(self, api: Api, number: int, response: Any) -> None:
        receive = self._receiver(number)
        try:
            while True:
                is_empty = True
                async for data in response.content.iter_any():
                    receive(data)
                    is_empty = False
                if number in self._compacted:
                    return
                if is_empty:
                    raise LoadError(f"the server closed the watch immediately: GET {self._watch_path(number)}")
                receive = self._receiver(number)
                response = await api.open_watch(self._watch_path(number), server=self._server(number))
        except LoadError as error:
            self._context.interrupt(str(error))
        except TRANSPORT_ERRORS as error:
            self._context.interrupt(
                f"a watch was disconnected: {describe_transport_error(str(response.url.origin()), error)}"
            )
        finally:
            response.close()

    def _receiver(self, number: int) -> Any:
        def on_non_event(line: bytes) -> None:
            if is_expired(line):
                self._compacted.add(number)
                return
            try:
                self._versions[number] = parse_bookmark(line)
            except ValueError as error:
                self._context.recorder.fail(f"a watch failed: {error}")

        return make_receiver(self.cache, self.deliveries, self._watchers, number, on_non_event)

    def _expected(self, written: WriteReport) -> int:
        return len(self._numbers) * (written.puts - len(written.failed))

    def _missing(self, written: WriteReport) -> int:
        return self._count_undelivered(written, range(1, len(self._numbers) + 1)) - self._count_compacted_events(
            written
        )

    def _count_compacted_watchers(self) -> int:
        return len(self._compacted)

    def _count_compacted_events(self, written: WriteReport) -> int:
        return self._count_undelivered(written, self._compacted)

    def _count_undelivered(self, written: WriteReport, numbers: Iterable[int]) -> int:
        expected = written.puts - len(written.failed)
        return sum(max(expected - self._watchers.counts[number], 0) for number in numbers)

    async def close(self) -> None:
        await cancel_tasks(self._tasks)
        if self._api is not None:
            await self._api.close()
