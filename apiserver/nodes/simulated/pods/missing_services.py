"""Finds the missing Services that keep a simulated pod from succeeding. Pure functions.

A command may look up a name without waiting for it. So each name is tried alone: it counts if the command succeeds while
all hosts are unknown, but never does if only this name has no address.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from math import inf

from apiserver.nodes.simulated.containers.command_outcomes import COMMAND, Inputs, Prediction, predict_pod
from apiserver.nodes.simulated.pods.policy_hosts import parse_target
from apiserver.nodes.simulated.shell import only_latest
from apiserver.objects import api


def find_awaited_services(pod: api.Pod, inputs: Mapping[str, Inputs]) -> Iterator[str]:
    """Yields the "namespace/name" of each Service without an address that a running container cannot succeed without."""
    spec, status = pod["spec"], pod.get("status") or {}
    sidecars = {each["name"] for each in spec.get("initContainers") or () if each.get("restartPolicy") == "Always"}
    for container in (*(status.get("initContainerStatuses") or ()), *(status.get("containerStatuses") or ())):
        name = container["name"]
        if name in sidecars or name not in inputs or "running" not in (container.get("state") or {}):
            continue
        without_hosts = inputs[name]._replace(hosts=())
        if _never_succeeds(predict_pod(pod, {name: without_hosts}).get(name, {}).get(COMMAND)):
            continue
        for host, history in inputs[name].hosts:
            target, found = parse_target(pod, host), history[-1][1]
            if target is None or target.service is None or found is None or found.resolves:
                continue
            with_host = without_hosts._replace(hosts=((host, only_latest(history)),))
            if _never_succeeds(predict_pod(pod, {name: with_host})[name].get(COMMAND)):
                yield target.service.service_key


def _never_succeeds(prediction: Prediction | None) -> bool:
    if prediction is None or prediction.abandoned_s < inf:
        return False
    return prediction.end.after_s == inf or prediction.end.exit_code != 0
