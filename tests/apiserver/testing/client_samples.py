"""Builds the samples of a client under test, for the tests of the code that decides from samples."""

from __future__ import annotations

import itertools
from typing import Any

import orjson

from apiserver.features import DEFAULT_VERSION, find_features
from apiserver.server.fault_injection import LoggedRequest
from apiserver.server.http import Request, Response
from apiserver.testing.operator.idleness import ClientHistory
from apiserver.testing.operator.samples import ClientSample, ProcessState

STEP_S = 0.125
"""The interval of the samples. Sums of it are exact."""
SECRETS = frozenset(["secrets"])

_numbers = itertools.count(1)


def build_request(
    method: str, resource: str, status: int = 200, process: str = "operator-1", message: str = ""
) -> LoggedRequest:
    """Returns a request for a resource such as "secrets/blog". A successful write has a new resourceVersion."""
    number = next(_numbers)
    request = Request(method, f"/api/v1/namespaces/default/{resource}", {}, {}, b"")
    request.process = process
    body = orjson.dumps({"message": message} if message else {"metadata": {"resourceVersion": str(number)}})
    return LoggedRequest(
        number, 0.0, 0.0, request, Response(status, body=body, headers={}), find_features(DEFAULT_VERSION)
    )


class SampledClient:
    """A client that has connected and watches Secrets, unless `fields` say otherwise. Its time passes only in `wait`."""

    def __init__(self, **fields: Any) -> None:
        self.history = ClientHistory()
        self.sample = ClientSample(process=ProcessState.RUNNING, starts=1, has_connected=True, watched=SECRETS)
        self.sample = self.sample._replace(**fields)
        self.take_sample(0.0)

    def take_sample(self, seconds: float, **fields: Any) -> None:
        """Takes one sample after some time. The fields apply only to this sample."""
        self.sample = self.sample._replace(time_s=self.sample.time_s + seconds)
        self.deliver(self.sample._replace(**fields))

    def deliver(self, sample: ClientSample) -> None:
        self.history.add(sample)

    def wait(self, seconds: float, **fields: Any) -> None:
        for _ in range(round(seconds / STEP_S)):
            self.take_sample(STEP_S, **fields)

    def send(self, method: str, resource: str, status: int = 200) -> None:
        self.take_sample(STEP_S, requests=[build_request(method, resource, status)], silent_s=0.0)
