"""Container restart policy: decides whether a container that has exited is restarted.

The first of the container's restartPolicyRules that matches the exit code decides. If none matches, the container's
restartPolicy applies, or else the pod's.

Upstream: pkg/api/v1/pod/util.go.
"""

from __future__ import annotations

from apiserver.objects import api
from apiserver.objects.meta import Object

RESTART_ALL = "RestartAllContainers"
"""The action of a rule that restarts all containers of the pod, starting with the init containers."""

OUTCOME_UNKNOWN = "OutcomeUnknown"
"""The status reason of a pod that a simulated node has failed, because the node cannot know its exit code.

Kubernetes has no such reason. Another attempt would end in the same way, so neither the node nor a Job retries the pod.
"""


def find_rule(container: api.Container | Object, exit_code: int) -> str:
    """Returns the action of the matching restart rule: "Restart", RESTART_ALL, or "" if no rule matches."""
    for rule in container.get("restartPolicyRules") or ():
        codes = rule.get("exitCodes") or {}
        if (exit_code in (codes.get("values") or ())) == (codes.get("operator") == "In"):
            return str(rule["action"])
    return ""


def should_restart(container: api.Container | Object, exit_code: int, pod_policy: str) -> bool:
    """Whether a container that has exited is restarted. `pod_policy` is the pod's restartPolicy."""
    if find_rule(container, exit_code):
        return True
    policy = container.get("restartPolicy") or pod_policy
    return policy == "Always" or (policy == "OnFailure" and exit_code != 0)


def can_restart_all(spec: api.PodSpec | Object) -> bool:
    """Whether a container of the pod has a rule with the action RESTART_ALL."""
    containers = (*spec["containers"], *(spec.get("initContainers") or ()))
    return any(
        rule["action"] == RESTART_ALL for container in containers for rule in container.get("restartPolicyRules") or ()
    )


def may_leave_terminated(spec: api.PodSpec | Object, container: api.Container | Object, exit_code: int) -> bool:
    """Whether the API server lets the status of a container change from `terminated` to another state."""
    return can_restart_all(spec) or should_restart(container, exit_code, spec.get("restartPolicy", "Always"))
