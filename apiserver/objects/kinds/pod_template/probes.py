"""Defaults and validation for the probes and lifecycle hooks of a container.

Upstream: pkg/apis/core/v1/defaults.go, pkg/apis/core/validation.
"""

from __future__ import annotations

import re
from typing import Final

from apiserver.errors import Cause
from apiserver.objects import api
from apiserver.objects.kinds.enums import enum
from apiserver.objects.kinds.fields import NOT_NEGATIVE, port
from apiserver.objects.kinds.strategy import set_missing
from apiserver.objects.meta import AnyObject, forbidden, invalid, missing, not_supported

PROBES: Final = ("livenessProbe", "readinessProbe", "startupProbe")

_HANDLERS = ("exec", "httpGet", "tcpSocket", "grpc", "sleep")
_NUMBERS: Final = ("initialDelaySeconds", "timeoutSeconds", "periodSeconds", "successThreshold", "failureThreshold")
_HEADER = re.compile("[-A-Za-z0-9]+")
_HEADER_MESSAGE = (
    "a valid HTTP header must consist of alphanumeric characters or '-' "
    "(e.g. 'X-Header-Name', regex used for validation is '[-A-Za-z0-9]+')"
)


def default_probe(probe: api.Probe) -> None:
    set_missing(probe, "timeoutSeconds", 1)
    set_missing(probe, "periodSeconds", 10)
    set_missing(probe, "successThreshold", 1)
    set_missing(probe, "failureThreshold", 3)
    default_handler(probe)
    if "grpc" in probe:
        set_missing(probe["grpc"], "service", "")


def default_handler(handler: api.Probe | api.LifecycleHandler) -> None:
    if "httpGet" in handler:
        set_missing(handler["httpGet"], "path", "/")
        set_missing(handler["httpGet"], "scheme", "HTTP")


def validate_probe(given: api.Probe, path: str, kind: str, grace_s: int) -> list[Cause]:
    """Validates a probe. `kind` is one of PROBES, and `grace_s` is the pod's termination grace period."""
    causes = validate_handler(given, path, grace_s)
    for name in _NUMBERS:
        if name in given and given[name] < 0:
            causes.append(invalid(f"{path}.{name}", given[name], NOT_NEGATIVE))
    grace, where = given.get("terminationGracePeriodSeconds"), f"{path}.terminationGracePeriodSeconds"
    if grace is not None and grace <= 0:
        causes.append(invalid(where, grace, "must be greater than 0"))
    if grace is not None and kind == "readinessProbe":
        causes.append(invalid(where, grace, "must not be set for readinessProbes"))
    if kind != "readinessProbe" and given.get("successThreshold", 0) != 1:
        causes.append(invalid(f"{path}.successThreshold", given.get("successThreshold", 0), "must be 1"))
    return causes


def validate_handler(given: AnyObject, path: str, grace_s: int) -> list[Cause]:
    """Validates the action of a probe or hook. The termination grace period `grace_s` limits a sleep action."""
    kinds = [name for name in _HANDLERS if given.get(name) is not None]
    if not kinds:
        return [missing(path, "must specify a handler type")]
    kind = kinds[0]
    action, where = given[kind], f"{path}.{kind}"
    if kind == "exec":
        causes = _validate_exec(action, where)
    elif kind == "sleep":
        causes = _validate_sleep(action, where, grace_s)
    elif kind == "httpGet":
        causes = _validate_http_get(action, where)
    else:
        causes = _validate_port(action, where)
    for extra in kinds[1:]:
        causes.append(forbidden(f"{path}.{extra}", "may not specify more than 1 handler type"))
    return causes


def _validate_exec(action: api.ExecAction, path: str) -> list[Cause]:
    return [] if action.get("command") else [missing(f"{path}.command")]


def _validate_sleep(action: api.SleepAction, path: str, grace_s: int) -> list[Cause]:
    seconds = action.get("seconds", 0)
    if 0 <= seconds <= grace_s:
        return []
    return [invalid(path, seconds, f"must be non-negative and less than terminationGracePeriodSeconds ({grace_s})")]


def _validate_port(action: api.HTTPGetAction | api.TCPSocketAction | api.GRPCAction, path: str) -> list[Cause]:
    return port(action.get("port", 0), f"{path}.port")


def _validate_http_get(action: api.HTTPGetAction, path: str) -> list[Cause]:
    causes = [] if action.get("path") else [missing(f"{path}.path")]
    causes += _validate_port(action, path)
    if action.get("scheme") not in enum("v1.URIScheme"):
        causes.append(not_supported(f"{path}.scheme", action.get("scheme", ""), enum("v1.URIScheme")))
    for header in action.get("httpHeaders") or ():
        name = header.get("name", "")
        if not _HEADER.fullmatch(name):
            causes.append(invalid(f"{path}.httpHeaders", name, _HEADER_MESSAGE))
    return causes
