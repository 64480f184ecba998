"""Runs the scenarios of scripts/*.txt with the real kubectl; script.py describes the language."""

from __future__ import annotations

import asyncio
import os
from contextlib import suppress

from tests.acceptance.conftest import Kubectl
from tests.acceptance.script import MANIFESTS, Scenario, Step, matches
from tests.helpers.waiting import WAIT_S

ONLY = os.environ.get("KUBECTL_SCENARIO", "")
"""For debugging: runs only the scenarios whose name contains this string."""
CONCURRENT_SCENARIOS = 3
RETRY_INTERVAL_S = 1.0


class CommandCounter:
    """Counts commands, so that a test can act while scenarios run."""

    def __init__(self) -> None:
        self.commands = 0
        self._changed = asyncio.Condition()

    async def count_command(self) -> None:
        async with self._changed:
            self.commands += 1
            self._changed.notify_all()

    async def wait_for(self, commands: int) -> None:
        async with self._changed:
            await self._changed.wait_for(lambda: self.commands >= commands)


async def play_all(kubectl: Kubectl, scenarios: dict[str, Scenario], progress: CommandCounter | None = None) -> int:
    """Runs each scenario in its own namespace, several at once. Reports all failures. Returns the number of commands."""
    scenarios = {name: scenario for name, scenario in scenarios.items() if ONLY in name}
    assert scenarios, f"no scenario has {ONLY!r} in its name"
    progress = progress or CommandCounter()
    slots = asyncio.Semaphore(CONCURRENT_SCENARIOS)
    namespaces = [f"s{number}" for number in range(len(scenarios))]
    manifests = [f"apiVersion: v1\nkind: Namespace\nmetadata: {{name: {name}}}" for name in namespaces]
    await kubectl("create", "-f", "-", stdin="\n---\n".join(manifests))

    async def play(namespace: str, name: str, scenario: Scenario) -> None:
        async with slots:
            await _Player(kubectl, namespace, name, progress).play(scenario)

    results = await asyncio.gather(
        *(play(namespace, *item) for namespace, item in zip(namespaces, scenarios.items(), strict=True)),
        return_exceptions=True,
    )
    failures = [str(result) or repr(result) for result in results if result is not None]
    assert not failures, f"{len(failures)} of {len(results)} scenarios failed:\n\n" + "\n\n".join(failures)
    return progress.commands


class _Player:
    """Runs one scenario. Its AssertionErrors contain the line of the script, the expected output and the actual one."""

    def __init__(self, kubectl: Kubectl, namespace: str, name: str, progress: CommandCounter) -> None:
        self._kubectl = kubectl
        self._namespace = namespace
        self._name = name
        self._progress = progress
        self._background: list[asyncio.subprocess.Process] = []

    async def play(self, scenario: Scenario) -> None:
        try:
            for step in scenario.steps:
                await self._play(step)
        finally:
            for process in self._background:
                with suppress(ProcessLookupError):
                    process.kill()
                await process.wait()

    def _fill(self, text: str) -> str:
        return text.replace("{ns}", self._namespace).replace("{dir}", str(MANIFESTS))

    async def _play(self, step: Step) -> None:
        if step.kind == "?":
            await self._wait_line(self._fill(step.arguments[0]))
            return
        await self._progress.count_command()
        arguments = [self._fill(argument) for argument in step.arguments]
        if not {"-n", "--namespace", "-A", "--all-namespaces", "--raw"} & set(arguments):
            arguments = ["-n", self._namespace, *arguments]
        if step.kind == "&":
            self._background.append(await self._kubectl.start(*arguments))
            return
        stdin = None if step.stdin is None else self._fill(step.stdin)
        loop = asyncio.get_running_loop()
        deadline = loop.time() + WAIT_S
        while True:
            output = await self._kubectl.run(*arguments, stdin=stdin)
            printed = output.out + output.err
            right_code = output.code == step.code if step.code is not None else output.code != 0
            if right_code and matches(self._fill(step.expected), printed):
                return
            if step.kind != "~" or loop.time() > deadline:
                break
            await asyncio.sleep(RETRY_INTERVAL_S)
        raise AssertionError(
            f"{self._name}, line {step.line}: kubectl {' '.join(step.arguments)}\n"
            f"--- expected, with exit code {'other than 0' if step.code is None else step.code}\n{step.expected}\n"
            f"--- printed, with exit code {output.code}\n{printed}"
        )

    async def _wait_line(self, text: str) -> None:
        stream = self._background[-1].stdout
        assert stream is not None
        seen = []
        async with asyncio.timeout(WAIT_S):
            while line := (await stream.readline()).decode():
                seen.append(line)
                if text in line:
                    return
        raise AssertionError(f"{self._name}: no line with {text!r} in\n{''.join(seen)}")
