"""The probes of a simulated container that are certain to fail, with the kubelet's messages."""

from __future__ import annotations

from apiserver.nodes.pods import PROBE_ERROR, ActionFailure, find_port
from apiserver.nodes.pods.probing import PROBE_FIELDS, describe_timeout
from apiserver.nodes.simulated.containers.command_outcomes import START_ERROR, Predictions, find_probe_failure
from apiserver.nodes.simulated.shell import UNKNOWN
from apiserver.objects import api


def find_certain_failure(container: api.Container, predictions: Predictions, kind: str) -> ActionFailure | None:
    """Returns the failure of a probe that cannot succeed, whatever the image contains, or None."""
    return _find_unknown_port(container, kind) or find_exec_failure(container, predictions, kind)


def find_exec_failure(container: api.Container, predictions: Predictions, kind: str) -> ActionFailure | None:
    """Returns the failure of a probe whose command is known to fail, or None."""
    end = find_probe_failure(container, predictions, kind)
    if end is None:
        return None
    probe = container[PROBE_FIELDS[kind]]
    command, timeout_s = probe["exec"]["command"], probe.get("timeoutSeconds") or 1
    if end == START_ERROR:
        return ActionFailure(PROBE_ERROR, describe_missing_program(command))
    if end.after_s > timeout_s:
        return ActionFailure("", describe_timeout(command, timeout_s))
    return ActionFailure("", predictions[PROBE_FIELDS[kind]].output.replace(UNKNOWN, "<unknown>"))


def describe_missing_program(command: list[str]) -> str:
    return f'exec: "{command[0]}": executable file not found in $PATH'


def _find_unknown_port(container: api.Container, kind: str) -> ActionFailure | None:
    """Returns the failure of a probe that names an unknown port, or None."""
    probe = container.get(PROBE_FIELDS[kind]) or {}
    try:
        for action in (probe.get("httpGet"), probe.get("tcpSocket")):
            if action is not None:
                find_port(container, action)
    except ValueError as error:
        return ActionFailure(PROBE_ERROR, str(error))
    return None
