"""The states that `wait` accepts. Upstream: kubectl/pkg/cmd/wait, and `kubectl rollout status`."""

from __future__ import annotations

import linecache
import re
from collections.abc import Callable
from contextlib import suppress

from apiserver.client import Object
from apiserver.client.conditions import explain_staleness, match_condition, status_of
from apiserver.objects.kinds.core.pod_row import pod_status
from kvcluster.support.predicates import check_callback, is_true

ROLLED_OUT = "rolled out"

CONDITION_PREFIX = "condition="
"""As in `kubectl wait --for=condition=Ready`. What follows is a condition, and never a phase or another state."""

KUBECTL_STATES = {"create": "exists", "delete": "deleted"}
"""The other values of kubectl's `--for`, and our names for them."""

POD_PHASES = ("pending", "running", "succeeded", "failed", "unknown")

POD_STATUSES = (
    "Completed",
    "ContainerCannotRun",
    "ContainerCreating",
    "ContainerStatusUnknown",
    "CrashLoopBackOff",
    "CreateContainerConfigError",
    "CreateContainerError",
    "DeadlineExceeded",
    "ErrImageNeverPull",
    "ErrImagePull",
    "Error",
    "Evicted",
    "ImagePullBackOff",
    "InvalidImageName",
    "NodeAffinity",
    "NodeLost",
    "NotReady",
    "OOMKilled",
    "PodInitializing",
    "RunContainerError",
    "SchedulingGated",
    "StartError",
    "Terminating",
    "UnexpectedAdmissionError",
)
"""The usual values of the column STATUS of `kubectl get pods`, other than the phases. A kubelet may report further ones."""

POD_STATUS_PATTERN = re.compile(r"\d+/\d+|exitcode:\d+|signal:\d+|outof\S+")
"""The values of that column that have a variable part, in lowercase and without the prefix "Init:"."""

Until = str | Callable[[Object], object]


def check_wait_target(until: Until) -> None:
    """Rejects what would be taken for a condition that no object has, and so would only time out.

    Raises:
        TypeError: A predicate has other parameters, or is defined with `async def`.
        ValueError: The state is a form of kubectl that is not supported, or a name or a status is missing.
    """
    if not isinstance(until, str):
        check_callback("until", until, ["obj"])
        return
    if until in KUBECTL_STATES:
        raise ValueError(f'until "{until}": use "{KUBECTL_STATES[until]}"')
    if until.lower().startswith("jsonpath="):
        raise ValueError(f'until "{until}": JSONPath is not supported; pass a function that takes the object')
    if "" in _without_prefix(until).split("="):
        raise ValueError(f'until "{until}": expected a state such as "Ready", "Ready=False" or "condition=Ready"')


def names_status(until: Until) -> bool:
    """Returns whether the state is a condition with a status of the caller's choice, such as "Ready=False"."""
    return isinstance(until, str) and "=" in _without_prefix(until)


def find_word(until: Until) -> str:
    """Returns the name of the condition or the phase that a state stands for; "" for a predicate or one of our own states."""
    if not isinstance(until, str) or until.lower() in ("exists", "deleted", ROLLED_OUT):
        return ""
    return _without_prefix(until).partition("=")[0]


def _without_prefix(until: str) -> str:
    if until.lower().startswith(CONDITION_PREFIX):
        return until[len(CONDITION_PREFIX) :]
    return until


def format_wait_target(until: Until) -> str:
    """Returns the state itself if it is a string; otherwise the name of a function, or the source line of a lambda."""
    if isinstance(until, str):
        return _without_prefix(until)
    name = getattr(until, "__name__", "as wanted")
    if name != "<lambda>":
        return name
    code = until.__code__
    return f"as wanted by `{linecache.getline(code.co_filename, code.co_firstlineno).strip()}`"


def is_in_state(kind: str, obj: Object | None, until: Until) -> bool:
    """Returns whether an object is in the state. None stands for an object that does not exist."""
    if until == "deleted":
        return obj is None
    if obj is None:
        return False
    if not isinstance(until, str):
        return _ask_predicate(kind, obj, until)
    if until == "exists":
        return True
    if until.lower() == ROLLED_OUT:
        return _is_rolled_out(kind, obj)
    name, equals, value = _without_prefix(until).lower().partition("=")
    condition = match_condition(obj, name)
    if condition is not None:
        return condition["status"].lower() == (value if equals else "true") and not explain_staleness(obj, condition)
    phase = status_of(obj).get("phase")
    is_current = kind == "Pod" or not explain_staleness(obj)  # a pod's phase does not depend on spec changes
    if isinstance(phase, str) and phase.lower() == until.lower():
        return is_current
    # A phase always means the phase, although kubectl may show something else, such as "Terminating".
    return kind == "Pod" and until.lower() not in POD_PHASES and pod_status(obj).lower() == until.lower()


def is_known_state(kind: str, obj: Object, until: str) -> bool:
    """Returns whether `is_in_state` understands a word for this object, even if the object is not in that state now."""
    word = find_word(until).lower()
    if match_condition(obj, word) is not None:
        return True
    if word != until.lower():
        return False  # "condition=Running" and "Running=True" can only be conditions
    if str(status_of(obj).get("phase")).lower() == word:
        return True
    if kind != "Pod":
        return False
    if word in POD_PHASES or word == pod_status(obj).lower():
        return True
    status = word.removeprefix("init:")
    return status in map(str.lower, POD_STATUSES) or POD_STATUS_PATTERN.fullmatch(status) is not None


def _ask_predicate(kind: str, obj: Object, predicate: Callable[[Object], object]) -> bool:
    # The predicate may change the object.
    subject, fields = f"{kind.lower()}/{obj['metadata']['name']}", list(status_of(obj))
    try:
        result = predicate(obj)
    except Exception as error:
        status = f"whose status has only these fields: {', '.join(fields)}" if fields else "which has no status yet"
        with suppress(AttributeError):  # a frozen dataclass takes no note
            error.add_note(
                f"The function `until` of a wait has raised this for {subject}, {status}. "
                "It is called for every state of the object, so read a field that appears later with `.get(…)`."
            )
        raise
    return is_true(result)


def _is_rolled_out(kind: str, obj: Object) -> bool:
    """Raises ValueError for an object that has no rollouts, as `kubectl rollout status` does."""
    from apiserver.diagnosis.readiness import describe_unready_state  # noqa: PLC0415 - the diagnosis is slow to load

    if kind not in ("Deployment", "StatefulSet", "DaemonSet"):
        raise ValueError(f'until "{ROLLED_OUT}": a {kind} has no rollouts; wait for one of its conditions instead')
    if (obj["spec"].get("updateStrategy") or {}).get("type") == "OnDelete":
        raise ValueError(f'until "{ROLLED_OUT}": the {kind} has the update strategy OnDelete, so it has no rollouts')
    return not describe_unready_state(kind, obj)
