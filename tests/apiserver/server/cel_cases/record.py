"""Records CEL results of a real API server: python -m tests.apiserver.server.cel_cases.record KUBECONFIG FILE...

It records the expressions that have no result yet. Each becomes a validation rule that fails, and whose messageExpression
shows the value. A cost is measured by bisection: a rule first spends a known amount, and then reaches the cost limit or not.
"""

from __future__ import annotations

import asyncio
import re
import sys
import uuid
from pathlib import Path

from apiserver.client import HttpTransport, Object, load_kubeconfig
from tests.apiserver.server.cel_cases import cases
from tests.apiserver.server.crd_cases.player import Player
from tests.apiserver.server.parity.api import CRDS

PAUSE_S = 0.5
MAX_COST = 5_000
"""The highest cost that can be measured."""

_ZEROS = [0] * 30
_PADDING = f"{_ZEROS}.all(i, {_ZEROS}.all(j, self.large.startsWith(''))) && self.small.startsWith('')"
"""Costs almost the limit. The estimate of `startsWith` depends on its argument, and the runtime cost on its target."""
_LARGE = "x" * 10_990
_RULE_INDEX = re.compile(r"x-kubernetes-validations\[(\d+)\]")
_RESULTS = (
    (re.compile(r'Invalid value: (?:"object": )?value (?P<index>\d+) \[(?P<text>.*)\]'), ""),
    (re.compile(r'Invalid value: "object": (?P<text>.*) evaluating rule: (?P<index>\d+)'), "error: "),
    (re.compile(r"""Invalid value: "object": '(?P<text>.*)': call arguments .* rule: (?P<index>\d+)"""), "error: "),
)


def build_crd(rules: list[Object]) -> Object:
    group = f"cel-{uuid.uuid4().hex[:8]}.example.com"
    padding = {"large": {"type": "string"}, "small": {"type": "string"}, "index": {"type": "integer"}}
    spec = {**cases.SCHEMA, "properties": cases.SCHEMA["properties"] | padding, "x-kubernetes-validations": rules}
    schema = {"openAPIV3Schema": {"type": "object", "properties": {"spec": spec}}}
    return {
        "apiVersion": "apiextensions.k8s.io/v1",
        "kind": "CustomResourceDefinition",
        "metadata": {"name": f"things.{group}"},
        "spec": {
            "group": group,
            "scope": "Cluster",
            "names": {"plural": "things", "kind": "Thing"},
            "versions": [{"name": "v1", "served": True, "storage": True, "schema": schema}],
        },
    }


def value_rule(index: int, expression: str) -> Object:
    shown = f"'value {index} %s'.format([[{expression}]])"
    return {"rule": f"size([{expression}]) == 0", "message": str(index), "messageExpression": shown}


async def find_causes(player: Player, path: str, body: Object) -> list[Object]:
    """Returns the causes for which a dry run of a create is rejected."""
    code, status = await player.send({"method": "POST", "path": f"{path}?dryRun=All", "body": body})
    assert code in (201, 422), status
    return status["details"]["causes"] if code == 422 else []


async def validate(player: Player, crd: Object, **fields: object) -> list[str]:
    """Returns the messages of a CRD's rules for `cases.VALUE` with additional fields."""
    version = f"{crd['spec']['group']}/v1"
    thing = {"apiVersion": version, "kind": "Thing", "metadata": {"name": "a"}, "spec": cases.VALUE | fields}
    return [cause["message"] for cause in await find_causes(player, f"/apis/{version}/things", thing)]


def parse_results(messages: list[str]) -> dict[int, str]:
    """Returns the results in the messages of `value_rule`, by the index of the rule."""
    return {
        int(found["index"]): prefix + found["text"]
        for message in messages
        for pattern, prefix in _RESULTS
        if (found := pattern.fullmatch(message))
    }


async def record_values(player: Player, expressions: list[str]) -> dict[str, str]:
    rules = {index: value_rule(index, expression) for index, expression in enumerate(expressions)}
    results = {}
    for cause in await find_causes(player, CRDS, build_crd(list(rules.values()))):
        if found := _RULE_INDEX.search(cause["field"]):
            rules.pop(int(found[1]), None)
            if cause["reason"] == "FieldValueInvalid" and cause["field"].endswith(".rule"):
                results[int(found[1])] = cases.REJECTED
    crd = build_crd(list(rules.values()))
    async with player.installed(crd):
        results |= parse_results(await validate(player, crd))
    return {expressions[index]: result for index, result in results.items()}


async def record_costs(player: Player, expressions: list[str]) -> dict[str, str]:
    conditions = enumerate(["true", *expressions])
    crd = build_crd([{"rule": f"self.index != {index} || {_PADDING} && ({each})"} for index, each in conditions])

    async def headroom(index: int) -> int:
        """Returns the lowest additional cost with which a rule exceeds the limit."""
        low, high = 0, 2 * MAX_COST
        while low < high:
            middle = (low + high) // 2
            messages = await validate(player, crd, index=index, large=_LARGE, small="x" * (10 * middle + 5))
            low, high = (low, middle) if any("cost limit exceeded" in each for each in messages) else (middle + 1, high)
        return low

    async with player.installed(crd) as created:
        assert created.code == 201, created.body
        free = await headroom(0)
        return {each: str(free - await headroom(index)) for index, each in enumerate(expressions, 1)}


async def main(kubeconfig: str, *files: str) -> None:
    transport = HttpTransport.from_kubeconfig(load_kubeconfig(kubeconfig))
    player = Player(transport, PAUSE_S)
    try:
        for path in map(Path, files):
            new = [expression for expression, result in cases.load(path).items() if not result]
            record = record_costs if cases.has_costs(path) else record_values
            results = await record(player, new) if new else {}
            cases.save(path, results)
            for expression in new:
                if expression not in results:
                    print(f"{expression}: the estimated cost is too high, or `format` cannot show the value")
    finally:
        await transport.close()


if __name__ == "__main__":
    asyncio.run(main(*sys.argv[1:]))
