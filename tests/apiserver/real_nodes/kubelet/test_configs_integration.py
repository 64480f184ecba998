"""What the kubelet derives from a pod for its runtime: DNS, the security context, and how images are pulled."""

from __future__ import annotations

import json
from base64 import b64encode

import pytest

from apiserver.client import Object
from apiserver.nodes.pods import dns_config, security_of, variable_references
from apiserver.nodes.pods.hosts import ClusterDns
from apiserver.nodes.runtime import DnsConfig, PullSecret, RuntimeFailure, SecurityProfile
from apiserver.real_nodes.devices.manager import ContainerDevices
from apiserver.real_nodes.kubelet.configs import container_config, oom_score
from apiserver.real_nodes.kubelet.images import pull_policy, pull_secrets
from tests.apiserver.nodes.pods.test_environment import POD

MACHINE = DnsConfig(["192.0.2.53"], ["lan"], [])


ZONES = ["prod.svc.cluster.local", "svc.cluster.local", "cluster.local", "lan"]


@pytest.mark.parametrize(
    ("spec", "expected"),
    [
        ({}, DnsConfig(["10.96.0.10"], ZONES, ["ndots:5"])),
        ({"dnsPolicy": "Default"}, MACHINE),
        ({"hostNetwork": True}, MACHINE),
        ({"hostNetwork": True, "dnsPolicy": "ClusterFirstWithHostNet"}, DnsConfig(["10.96.0.10"], ZONES, ["ndots:5"])),
        (
            {
                "dnsPolicy": "None",
                "dnsConfig": {"nameservers": ["1.1.1.1"], "options": [{"name": "ndots", "value": "2"}]},
            },
            DnsConfig(["1.1.1.1"], [], ["ndots:2"]),
        ),
        (
            {"dnsConfig": {"searches": ["lan", "my"], "options": [{"name": "ndots", "value": "2"}]}},
            DnsConfig(["10.96.0.10"], [*ZONES, "my"], ["ndots:2"]),
        ),
    ],
)
def test_the_dns_policy_determines_the_resolver(spec: Object, expected: DnsConfig):
    assert dns_config({**POD, "spec": spec}, ClusterDns("10.96.0.10"), MACHINE) == expected


def test_the_command_and_its_arguments_share_the_limit_of_expansion(monkeypatch):
    monkeypatch.setattr(variable_references, "MAX_EXPANSION", 1000)
    container = {"name": "web", "command": ["echo", "$(TEXT)"], "args": ["$(TEXT)"]}
    with pytest.raises(RuntimeFailure, match="exceeds the limit of 1000 characters"):
        container_config(POD, container, 0, "image", {"TEXT": "a" * 600}, [], "1Gi", ContainerDevices())


def test_the_security_context_of_the_container_precedes_that_of_the_pod():
    pod = {**POD, "spec": {"securityContext": {"runAsUser": 5, "runAsGroup": 6, "fsGroup": 7}}}
    security = security_of(pod, {"securityContext": {"runAsUser": 8}})
    assert (security.user, security.group, security.groups) == (8, 6, [7])


@pytest.mark.parametrize(("qos_class", "memory", "score"), [
    ("Guaranteed", "4Gi", -997), ("BestEffort", "0", 1000),
    ("Burstable", "0", 999), ("Burstable", "2Gi", 750), ("Burstable", "9Gi", 3),
])  # fmt: skip
def test_containers_with_small_requests_are_killed_first(qos_class: str, memory: str, score: int):
    container = {"resources": {"requests": {"memory": memory}}}
    assert oom_score({"status": {"qosClass": qos_class}}, container, "8Gi") == score


def test_profiles_and_unmasked_kernel_files_reach_the_runtime():
    """Without a profile, the kubelet requests no seccomp profile and the default AppArmor profile."""
    default = security_of(POD, {})
    assert (default.seccomp, default.apparmor) == (SecurityProfile("Unconfined"), None)
    assert "/proc/sys" in default.read_only_paths and "/proc/kcore" in default.masked_paths
    pod = {**POD, "spec": {"securityContext": {"seccompProfile": {"type": "RuntimeDefault"}}}}
    context = {
        "procMount": "Unmasked",
        "appArmorProfile": {"type": "Localhost", "localhostProfile": "web"},
    }
    security = security_of(pod, {"securityContext": context})
    assert (security.seccomp, security.apparmor) == (
        SecurityProfile("RuntimeDefault"),
        SecurityProfile("Localhost", "web"),
    )
    assert (security.read_only_paths, security.masked_paths) == ((), ())
    own = {"seccompProfile": {"type": "Localhost", "localhostProfile": "audit.json"}}
    expected = SecurityProfile("Localhost", "/var/lib/kubelet/seccomp/audit.json")
    assert security_of(pod, {"securityContext": own}).seccomp == expected


@pytest.mark.parametrize(("image", "policy"), [
    ("web", "Always"), ("web:latest", "Always"), ("web:1", "IfNotPresent"), ("localhost:5000/web", "Always"),
    ("web@sha256:ab", "IfNotPresent"),
])  # fmt: skip
def test_the_default_pull_policy_depends_on_the_tag(image: str, policy: str):
    assert pull_policy({"image": image}) == policy


async def test_only_the_pull_secrets_of_the_registry_are_used():
    logins = b64encode(
        b'{"auths": {"reg.test:5000": {"auth": "YW5uOnB3"}, "https://index.docker.io/v1/": {"username": "bob", "password": "x"}}}'
    )

    async def find_secret(resource: str, namespace: str, name: str) -> Object | None:
        return {"data": {".dockerconfigjson": logins.decode()}} if name == "logins" else None

    pod = {**POD, "spec": {"imagePullSecrets": [{"name": "no"}, {"name": "logins"}]}}
    assert await pull_secrets(pod, "reg.test:5000/web:1", find_secret) == [PullSecret("ann", "pw")]
    assert await pull_secrets(pod, "nginx", find_secret) == [PullSecret("bob", "x")]
    assert await pull_secrets(pod, "elsewhere.test/web", find_secret) == []


@pytest.mark.parametrize(
    ("registry", "image", "is_used"),
    [
        ("https://index.docker.io/v1/", "docker.io/team/web:1", True),
        ("docker.io", "team/web:1", True),
        ("*.reg.test", "eu.reg.test/web", True),
        ("*.test", "eu.reg.test/web", False),
        ("reg.*", "reg.test:5000/web", False),
        ("reg.test/team", "reg.test/team/web", True),
        ("reg.test/team", "reg.test/other/web", False),
    ],
)
async def test_a_pull_secret_is_matched_by_host_port_and_path(registry: str, image: str, is_used: bool):
    async def find_secret(resource: str, namespace: str, name: str) -> Object | None:
        logins = {"auths": {registry: {"username": "ann", "password": "pw"}}}
        return {"data": {".dockerconfigjson": b64encode(json.dumps(logins).encode()).decode()}}

    pod = {**POD, "spec": {"imagePullSecrets": [{"name": "logins"}]}}
    assert bool(await pull_secrets(pod, image, find_secret)) == is_used


@pytest.mark.parametrize(
    "logins", [{"auths": None}, {"auths": {"reg.test": {"auth": "/w=="}}}, {"auths": {"reg.test": 5}}]
)
async def test_invalid_pull_secrets_are_skipped(logins: Object):
    async def find_secret(resource: str, namespace: str, name: str) -> Object | None:
        return {"data": {".dockerconfigjson": b64encode(json.dumps(logins).encode()).decode()}}

    pod = {**POD, "spec": {"imagePullSecrets": [{"name": "logins"}]}}
    assert await pull_secrets(pod, "reg.test/web", find_secret) == []
