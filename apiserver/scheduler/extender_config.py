"""The configuration of a scheduler extender (plugins/extender.py), as in KubeSchedulerConfiguration.

extenders:
  - urlPrefix: https://extender.example.com/scheduler
    filterVerb: filter                 # POST https://extender.example.com/scheduler/filter
    prioritizeVerb: prioritize
    preemptVerb: preempt
    bindVerb: bind
    weight: 1                          # the weight of its scores
    httpTimeout: 5s
    nodeCacheCapable: true             # requests contain only the names of nodes
    managedResources:                  # it is called only for pods that request one of these
      - name: example.com/gpu
        ignoredByScheduler: true       # the scheduler itself does not count it
    ignorable: true                    # pods are scheduled without it if it does not respond
    tlsConfig: {caFile: ca.pem, certFile: client.pem, keyFile: client-key.pem, insecure: false}

Upstream: Extender in k8s.io/kube-scheduler/config/v1/types.go.
"""

from __future__ import annotations

from typing import Any, NamedTuple

from apiserver.objects.meta import parse_duration
from apiserver.scheduler.profile import PluginError

_FIELDS = (
    "urlPrefix", "filterVerb", "prioritizeVerb", "preemptVerb", "bindVerb", "weight", "enableHTTPS", "httpTimeout",
    "nodeCacheCapable", "managedResources", "ignorable", "tlsConfig",
)  # fmt: skip
_TLS_FIELDS = ("insecure", "caFile", "certFile", "keyFile")


class ExtenderConfig(NamedTuple):
    """A scheduler extender: an HTTP webhook that filters, scores, preempts or binds.

    A verb is the last path segment of a request. An empty verb means that the extender does not support the call.

    Attributes:
        url: The URL prefix of all requests.
        filter_verb: The verb for filtering nodes.
        prioritize_verb: The verb for scoring nodes.
        preempt_verb: The verb for choosing preemption victims.
        bind_verb: The verb for binding pods.
        weight: The weight of its scores.
        timeout_s: The timeout of each request, in seconds.
        sends_names: Sends only node names, because the extender caches the nodes (`nodeCacheCapable`).
        resources: The extender is called only for pods that request one of these resources. If empty, for all pods.
        ignored_resources: The resources that the scheduler itself does not count.
        is_ignorable: Schedules pods without the extender if it does not respond.
        is_insecure: Skips the verification of the server's certificate.
        ca_file: The path of the CA bundle. Defaults to the system's CAs.
        cert_file: The path of the client certificate, for mTLS.
        key_file: The path of its private key.

    Example:

        extender = ExtenderConfig("http://127.0.0.1:8888/scheduler", filter_verb="filter", is_ignorable=True)
    """

    url: str
    filter_verb: str = ""
    prioritize_verb: str = ""
    preempt_verb: str = ""
    bind_verb: str = ""
    weight: int = 1
    timeout_s: float = 5.0
    sends_names: bool = False
    resources: tuple[str, ...] = ()
    ignored_resources: tuple[str, ...] = ()
    is_ignorable: bool = False
    is_insecure: bool = False
    ca_file: str = ""
    cert_file: str = ""
    key_file: str = ""


def check_fields(path: str, value: Any, known: tuple[str, ...]) -> dict[str, Any]:
    """Validates a mapping and returns it. Raises PluginError if it is not a mapping, or has unknown fields."""
    if not isinstance(value, dict):
        raise PluginError(f"{path}: expected a mapping, got {type(value).__name__}")
    unknown = [key for key in value if key not in known]
    if unknown:
        raise PluginError(f"{path}: unknown field {', '.join(map(repr, unknown))}; known: {', '.join(known)}")
    return value


def parse_extender(path: str, value: Any) -> ExtenderConfig:
    """Parses one entry of `extenders`. Raises PluginError with the path of the invalid field."""
    given = check_fields(path, value, _FIELDS)
    url = given.get("urlPrefix")
    if not isinstance(url, str) or not url.startswith(("http://", "https://")):
        raise PluginError(f"{path}.urlPrefix: {url!r} does not start with http:// or https://")
    weight = given.get("weight", 1)
    if not isinstance(weight, int) or not 0 < weight <= 100:
        raise PluginError(f"{path}.weight: {weight!r} is not between 1 and 100")
    timeout_s = parse_duration(str(given.get("httpTimeout", "5s")))
    if timeout_s is None or timeout_s <= 0:
        raise PluginError(f"{path}.httpTimeout: {given['httpTimeout']!r} is not a duration, such as 5s")
    resources = [
        check_fields(f"{path}.managedResources", each, ("name", "ignoredByScheduler"))
        for each in given.get("managedResources") or ()
    ]
    tls = check_fields(f"{path}.tlsConfig", given.get("tlsConfig") or {}, _TLS_FIELDS)
    return ExtenderConfig(
        f"https:{url.partition(':')[2]}" if given.get("enableHTTPS") else url,
        filter_verb=str(given.get("filterVerb") or ""),
        prioritize_verb=str(given.get("prioritizeVerb") or ""),
        preempt_verb=str(given.get("preemptVerb") or ""),
        bind_verb=str(given.get("bindVerb") or ""),
        weight=weight,
        timeout_s=timeout_s,
        sends_names=bool(given.get("nodeCacheCapable")),
        resources=tuple(str(each.get("name")) for each in resources),
        ignored_resources=tuple(str(each.get("name")) for each in resources if each.get("ignoredByScheduler")),
        is_ignorable=bool(given.get("ignorable")),
        is_insecure=bool(tls.get("insecure")),
        ca_file=str(tls.get("caFile") or ""),
        cert_file=str(tls.get("certFile") or ""),
        key_file=str(tls.get("keyFile") or ""),
    )
