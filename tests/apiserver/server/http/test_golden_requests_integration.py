"""Responses to 1,501 valid and invalid objects equal those of real kube-apiservers: errors, warnings and objects.

testdata/golden_requests.jsonl.gz has one request a line: [method, path, body, status, warnings, result]. They are dry runs, so
their order does not matter. `zcat` shows them. The responses are those of 1.36.2. golden_requests_1.34.jsonl.gz and
golden_requests_1.37.jsonl.gz have those that differ in 1.34.3, and in 1.37.0-rc.1 with nine more commits:
[number of the request, status, warnings, result].
"""

from __future__ import annotations

import gzip
import json
import re
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from apiserver.config import ApiServerConfig
from apiserver.features import DEFAULT_VERSION, KubernetesVersion
from tests.apiserver.http2_clients import each_protocol
from tests.apiserver.server.http.conftest import Http, serve
from tests.apiserver.server.http.recordings import differences, normalize

protocol = each_protocol()

RECORDED = Path(__file__).parent / "testdata/golden_requests.jsonl.gz"

ACCEPTED = {
    "135": "the message contains versions of a CustomResourceDefinition in Go's syntax",
    "176": "Go's type names in apiextensions are in no published package",
    "407-408": "the user of the recording",
    "570-571": "an empty list is dropped before validation",
}
"""{numbers of requests: why their responses may differ}"""
ACCEPTED_IN_1_37 = {
    "315-316 330 1043-1045": "the causes are in another order, and some are worded differently",
    "334 341-342 365-366": "a cause is repeated another number of times",
    "510-511 514-515 519-520 757-758 801 889-890": "a cause is worded differently",
    "802 845": "a request with both `exactly` and `firstAvailable` also gets the errors inside these fields",
}
"""The further differences from 1.37. Both servers reject each of these objects with status 422."""

EXISTING = (
    ("/api/v1/namespaces", {"metadata": {"name": "d1"}}),
    ("/api/v1/namespaces", {"metadata": {"name": "d2"}}),
    ("/api/v1/namespaces/d1/serviceaccounts", {"metadata": {"name": "default"}}),
    ("/api/v1/namespaces/d1/serviceaccounts", {"metadata": {"name": "a"}}),
    ("/apis/scheduling.k8s.io/v1/priorityclasses", {"metadata": {"name": "a"}, "value": 5}),
    ("/apis/node.k8s.io/v1/runtimeclasses", {"metadata": {"name": "a"}, "handler": "a"}),
)
"""The objects that the recorded server had."""

CHOSEN = re.compile("(kube-api-access-)?<[a-z ]+>")
"""What the recording has instead of values that each server chooses itself, such as "<uid>"."""


def numbers(text: str) -> Iterator[int]:
    """Yields the numbers in a string such as "1 3-5"."""
    for part in text.split():
        first, _, last = part.partition("-")
        yield from range(int(first), int(last or first) + 1)


def load(path: Path) -> list[list[Any]]:
    return [json.loads(line) for line in gzip.decompress(path.read_bytes()).splitlines()]


@pytest.mark.parametrize("version", [DEFAULT_VERSION, "1.34", "1.36"])
async def test_responses_to_recorded_requests_equal_those_of_kube_apiserver(version: KubernetesVersion):
    recorded = load(RECORDED)
    if version != "1.36":
        for number, *response in load(RECORDED.with_name(f"golden_requests_{version}.jsonl.gz")):
            recorded[number - 1][3:] = response
    reasons = ACCEPTED | ACCEPTED_IN_1_37 if version == "1.37" else ACCEPTED
    async with serve(ApiServerConfig(version=version)) as http:
        await replay(http, recorded, {number for text in reasons for number in numbers(text)})


async def replay(http: Http, recorded: list[list[Any]], accepted: set[int]) -> None:
    """Checks that the responses to the `accepted` requests differ from the recorded ones, and no others."""
    for path, obj in EXISTING:
        await http.call("POST", path, obj)
    wrong, different = [], set()
    for number, (method, path, body, status, warnings, response) in enumerate(recorded, 1):
        found, ours, headers = await http.call(method, path, body)
        expected = [status, sorted(warnings), normalize(response)]
        received = [found, sorted(headers.getall("Warning", [])), normalize(ours)]
        found = [each for each in differences(expected, received) if not CHOSEN.fullmatch(str(each[1]))]
        if found:
            different.add(number)
            if number not in accepted:
                wrong.append(f"{number}: {method} {path} {found[:3]}")
    assert not wrong, "\n".join(wrong)
    assert sorted(accepted - different) == [], "these responses do not differ: remove them from ACCEPTED"
