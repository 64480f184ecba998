"""Predicts the run time, the exit code and the output of a container from its command. Pure functions.

    sleep 5                        exits after 5 s
    sleep infinity, nginx          runs forever, as other servers do
    sh -c "sleep 5 && exit 1"      exits after 5 s with exit code 1
    sh -c "./migrate; exit 1"      fails, whatever ./migrate does
    ["sleep 5"]                    cannot start, because no program has this name
    ./migrate                      unknown: it is assumed to succeed, or to be a server

The package `shell` interprets the command. This module tells it what is known about the container.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from functools import lru_cache
from math import inf
from typing import NamedTuple

from apiserver.client import Object
from apiserver.nodes.pods import DownwardApiSource, expand, field_value, hostname_of
from apiserver.nodes.runtime import short_name
from apiserver.nodes.simulated.shell import UNKNOWN, Environment, Input, Output, Result, is_standard, run_command

MAX_ALTERNATIVES = 8
"""How many unknown conditions of a failing script are tried with the opposite status. Each try interprets the script."""

_CONDITIONS = ("test ", "[", "((", "case ", "grep ", "pgrep ", "cmp ")
"""The commands that ask a question, so that a failure is as normal as a success. All other programs succeed."""
_IMAGES_WITHOUT_VARIABLES = frozenset(("busybox", "alpine", "debian", "ubuntu"))
"""These images set only PATH. Any other image may set any variable."""
_FIXED_FIELDS = ("metadata.name", "metadata.namespace", "metadata.uid", "spec.nodeName", "spec.serviceAccountName")
"""The fields of the downward API that cannot change while a container runs, so that a prediction cannot either."""


class Exit(NamedTuple):
    """How a process exits: `after_s` seconds after its start, or never with inf.

    An empty `reason` is derived from the exit code.
    """

    after_s: float
    exit_code: int = 0
    reason: str = ""


ENDLESS = Exit(inf)
START_ERROR = Exit(0.0, 128, "StartError")
"""The exit that a runtime reports if it does not find the program."""


class Prediction(NamedTuple):
    """What a command does.

    Attributes:
        end: Its exit, if the assumptions hold and every unknown program returns at once.
        assumptions: What was not known, as clauses such as "`./migrate` succeeds".
        may_serve: Whether it succeeds after an unknown program, which could also be a server that never exits.
        failing: The one unknown condition that is assumed to fail, or "".
    """

    end: Exit
    assumptions: tuple[str, ...]
    may_serve: bool
    failing: str


def command_of(container: Object) -> tuple[str, ...]:
    """Returns a container's command and args, or () if it runs the entrypoint of its image."""
    return (*(container.get("command") or ()), *(container.get("args") or ()))


def environment_of(pod: Object, container: Object, started_s: float | None = None) -> Environment:
    """Returns what the pod's spec tells about a container. The values of ConfigMaps and Secrets are unknown."""
    variables: dict[str, str] = {}
    for variable in container.get("env") or ():
        source = variable.get("valueFrom") or {}
        path = (source.get("fieldRef") or {}).get("fieldPath")
        if path in _FIXED_FIELDS:
            variables[variable["name"]] = field_value(DownwardApiSource(pod, "", "", {}), path)
        elif source:
            variables[variable["name"]] = UNKNOWN
        else:
            variables[variable["name"]] = expand(variable.get("value") or "", variables)
    image = short_name(container.get("image", ""))
    has_other_variables = bool(container.get("envFrom")) or image not in _IMAGES_WITHOUT_VARIABLES
    hostname = UNKNOWN if pod["spec"].get("hostNetwork") else hostname_of(pod)
    return Environment(image, variables, has_other_variables, hostname, started_s)


def predict_container(pod: Object, container: Object) -> Prediction:
    """Predicts a container's command. The container must have one."""
    if container.get("command") and _is_command_line(container["command"][0]):
        return Prediction(START_ERROR, (), may_serve=False, failing="")
    environment = environment_of(pod, container)
    return predict(_expand(command_of(container), environment.variables), environment)


def _is_command_line(program: str) -> bool:
    """Returns whether the name of a program includes its arguments, as in the mistake `command: ["sleep 5"]`."""
    words = program.split()
    is_windows_path = "\\" in program.partition(" ")[0]  # such as C:\Program Files\app.exe
    return len(words) > 1 and is_standard(words[0]) and not is_windows_path


def predict_probe_failure(pod: Object, container: Object, kind: str) -> Exit | None:
    """Returns the exit of an exec probe that fails or times out without any assumption, or None for any other probe.

    `kind` is "startup", "readiness" or "liveness".
    """
    probe = container.get(f"{kind}Probe") or {}
    words = (probe.get("exec") or {}).get("command")
    if not words:
        return None
    end, assumptions, _, _ = predict_container(pod, {**container, "command": words, "args": ()})
    has_failed = end.exit_code != 0 or end.after_s > (probe.get("timeoutSeconds") or 1)
    return end if has_failed and not assumptions else None


def predict(words: Sequence[str], environment: Environment) -> Prediction:
    """Predicts a program with its arguments."""
    # The pods of a workload differ in their names. They share one prediction unless the command can see the difference.
    text = " ".join((*words, *environment.variables.values()))
    variables = tuple((name, value) for name, value in environment.variables.items() if name in text)
    hostname = environment.hostname if "hostname" in text.lower() else UNKNOWN
    return _predict(tuple(words), environment.image, variables, environment.has_other_variables, hostname)


@lru_cache(maxsize=1024)  # called for each change of a pod
def _predict(
    words: tuple[str, ...], image: str, variables: tuple[tuple[str, str], ...], has_other_variables: bool, hostname: str
) -> Prediction:
    environment = Environment(image, dict(variables), has_other_variables, hostname)
    result, failing = _run(words, environment), ""
    if result.exit_code:
        # The failure may come from a condition, as in `if grep -q error log; then exit 1; fi`. The script fails only
        # if the opposite assumption does not help. It does not help to repeat a failing command forever.
        conditions = [command for command in result.guesses if command.startswith(_CONDITIONS)]
        for command in conditions[:MAX_ALTERNATIVES]:
            alternative = _run(words, environment, command)
            is_stuck = alternative.after_s == inf and alternative.guesses[command] > 1
            if alternative.exit_code == 0 and not is_stuck:
                result, failing = alternative, command
                break
    end = Exit(result.after_s, result.exit_code)
    return Prediction(end, tuple(result.assumptions), result.may_serve and not result.exit_code, failing)


def predict_output(pod: Object, container: Object, started_s: float) -> list[Output]:
    """Returns what a container writes, if it has started at `started_s`, in seconds since the epoch."""
    environment = environment_of(pod, container, started_s)
    words = _expand(command_of(container), environment.variables)
    return _run(words, environment, predict_container(pod, container).failing).outputs if words else []


def _expand(words: Sequence[str], variables: Mapping[str, str]) -> tuple[str, ...]:
    """Replaces `$(NAME)`, as the kubelet does."""
    return tuple(expand(word, variables) for word in words)


def _run(words: Sequence[str], environment: Environment, failing: str = "") -> Result:
    return run_command(words, environment, Input(UNKNOWN), failing)
