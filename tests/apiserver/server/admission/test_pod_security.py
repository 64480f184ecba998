"""PodSecurity: the Pod Security Standards, and the labels of a namespace that enforce them."""

from __future__ import annotations

import pytest

from apiserver.server.admission import UPDATE
from apiserver.server.admission.pod_standards import LATEST, Pod, violations
from tests.apiserver.server.admission.conftest import BY_NAME, Cluster, named, team_pod
from tests.helpers import builders

pytestmark = pytest.mark.usefixtures("default_version")

PLUGIN = BY_NAME["PodSecurity"]
LABEL = "pod-security.kubernetes.io/"
SAFE = {
    "runAsNonRoot": True,
    "allowPrivilegeEscalation": False,
    "capabilities": {"drop": ["ALL"]},
    "seccompProfile": {"type": "RuntimeDefault"},
}
UNSAFE = (
    'allowPrivilegeEscalation != false (container "c" must set securityContext.allowPrivilegeEscalation=false), '
    'unrestricted capabilities (container "c" must set securityContext.capabilities.drop=["ALL"]), '
    'runAsNonRoot != true (pod or container "c" must set securityContext.runAsNonRoot=true), '
    'seccompProfile (pod or container "c" must set securityContext.seccompProfile.type to "RuntimeDefault" or "Localhost")'
)


def secured_container(**context) -> dict:
    return builders.container(securityContext=context)


def cluster(**labels: str) -> Cluster:
    """A cluster in which the namespace team has these labels: cluster(enforce="baseline")."""
    return Cluster(namespaces=[named("team", labels={LABEL + mode: level for mode, level in labels.items()})])


def violations_of(level: str, version: int = LATEST, context: dict | None = None, **spec) -> str:
    """The violations of a standard by a pod with this spec, or with a container that has this security context."""
    given = team_pod(**{"containers": [secured_container(**(context or {}))], **spec})
    return "; ".join(f"{reason} ({detail})" for reason, detail in violations(level, Pod({}, given["spec"], version)))


async def test_pods_that_violate_the_enforced_standard_are_rejected():
    error = await cluster(enforce="restricted").reject(PLUGIN, "v1 pods", team_pod())
    assert (error.code, error.message) == (
        403,
        f'pods "p" is forbidden: violates PodSecurity "restricted:latest": {UNSAFE}',
    )
    await cluster(enforce="baseline").admit(PLUGIN, "v1 pods", team_pod())
    await cluster(enforce="restricted").admit(PLUGIN, "v1 pods", team_pod(containers=[secured_container(**SAFE)]))
    await cluster().admit(PLUGIN, "v1 pods", team_pod(hostPID=True))


@pytest.mark.parametrize(
    ("context", "spec", "violation"),
    [
        ({"privileged": True}, {}, 'privileged (container "c" must not set securityContext.privileged=true)'),
        ({}, {"hostNetwork": True, "hostPID": True}, "host namespaces (hostNetwork=true, hostPID=true)"),
        ({}, {"volumes": [{"name": "v", "hostPath": {"path": "/"}}]}, 'hostPath volumes (volume "v")'),
        (
            {"capabilities": {"add": ["SYS_TIME", "CHOWN"]}},
            {},
            'non-default capabilities (container "c" must not include "SYS_TIME" in securityContext.capabilities.add)',
        ),
        (
            {"seccompProfile": {"type": "Unconfined"}},
            {},
            'seccompProfile (container "c" must not set securityContext.seccompProfile.type to "Unconfined")',
        ),
        ({}, {"securityContext": {"sysctls": [{"name": "kernel.msgmax"}]}}, "forbidden sysctls (kernel.msgmax)"),
        (
            {},
            {"containers": [{"name": "c", "ports": [{"hostPort": 80}]}, {"name": "d", "ports": [{"hostPort": 81}]}]},
            'hostPort (containers "c", "d" use hostPorts 80, 81)',
        ),
        (
            {"seLinuxOptions": {"type": "spc_t", "user": "u"}},
            {},
            'seLinuxOptions (container "c" set forbidden securityContext.seLinuxOptions: type "spc_t"; user may not be set)',
        ),
    ],
)
def test_violations_of_baseline(context, spec, violation):
    assert violations_of("baseline", context=context, **spec) == violation
    assert violations_of("privileged", context=context, **spec) == ""


def test_violations_of_restricted():
    assert violations_of("restricted", context=SAFE) == ""
    assert violations_of("restricted", context=SAFE, volumes=[{"name": "v", "nfs": {}}]) == (
        'restricted volume types (volume "v" uses restricted volume type "nfs")'
    )
    root = {**SAFE, "runAsUser": 0}
    assert violations_of("restricted", context=root) == 'runAsUser=0 (container "c" must not set runAsUser=0)'
    assert violations_of("restricted", context=root, hostUsers=False) == ""
    assert violations_of("restricted", 34, context=root, hostUsers=False)


def test_older_versions_of_a_standard_have_fewer_rules():
    probed = [{"name": "c", "livenessProbe": {"httpGet": {"host": "10.0.0.1"}}}]
    assert "10.0.0.1" in violations_of("baseline", containers=probed)
    assert violations_of("baseline", 33, containers=probed) == ""


async def test_labels_must_name_existing_standards():
    error = await cluster().reject(PLUGIN, "v1 namespaces", named("n", labels={f"{LABEL}enforce": "strict"}))
    assert (error.code, error.message) == (
        422,
        'Namespace "n" is invalid: metadata.labels[pod-security.kubernetes.io/enforce]: Invalid value: "strict": '
        "must be one of privileged, baseline, restricted",
    )
    wrong = named("n", labels={f"{LABEL}warn-version": "1.30"})
    assert 'must be "latest" or "v1.x"' in (await cluster().reject(PLUGIN, "v1 namespaces", wrong)).message
    await cluster().admit(PLUGIN, "v1 namespaces", wrong, UPDATE, wrong)
