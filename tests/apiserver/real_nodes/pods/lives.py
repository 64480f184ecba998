"""Pod lifecycle scenarios, by name, that must run the same on simulated and real nodes."""

from __future__ import annotations

from collections.abc import Mapping
from itertools import product
from typing import Any

from apiserver.client import Client, Object
from tests.apiserver.real_nodes.pods.both_nodes import ENDLESS, IGNORES_TERM, Act, Life
from tests.helpers import builders

ENDS = ["true"]
FAILS = ["sh", "-c", "exit 3"]
FOR_EVER = ["sh", "-c", f"trap 'exit 143' TERM; {ENDLESS} & wait"]
"""Without the trap, SIGTERM would have no effect, because the shell is PID 1 of its container."""
STUBBORN = ["sh", "-c", f"{IGNORES_TERM}; {ENDLESS}"]
POLITE = ["sh", "-c", f"trap 'exit 0' TERM; {ENDLESS} & wait"]
POLITE_NOTES = {"nodes.kvcluster/terminate-exit-code": "0"}
STUBBORN_NOTES = {"nodes.kvcluster/terminate-after-seconds": "1000"}
KEPT = {"finalizers": ["example.com/keep"]}
"""Keeps the pod in the API after it has terminated."""


def busybox(command: list[str] = FOR_EVER, name: str = "web", **more: Any) -> Object:
    return builders.container(name, "busybox:1", command=command) | more


def spec_of(*containers: Object, **spec: Any) -> Object:
    return builders.pod_spec(containers=list(containers) or [busybox()], **spec)


# User actions ---------------------------------------------------------------------------------------------------------


def create(resource: str, name: str, **fields: Any) -> Act:
    async def act(client: Client, namespace: str, pod: str) -> None:
        await client.create(resource, {"metadata": {"name": name, "namespace": namespace}, **fields})

    return act


def patch(subresource: str = "", **spec: Any) -> Act:
    async def act(client: Client, namespace: str, pod: str) -> None:
        await client.patch("pods", pod, {"spec": spec}, namespace, patch_type="strategic", subresource=subresource)

    return act


def delete(grace_s: int | None = None) -> Act:
    async def act(client: Client, namespace: str, pod: str) -> None:
        await client.delete("pods", pod, namespace, grace_period_s=grace_s)

    return act


async def evict(client: Client, namespace: str, pod: str) -> None:
    await client.evict(pod, namespace)


# Restart policies -----------------------------------------------------------------------------------------------------

POLICIES = ("Always", "OnFailure", "Never")
COMMANDS = {"ends": ENDS, "fails": FAILS, "runs": FOR_EVER}
SETUP = busybox(ENDS, "setup")
MESH = busybox(FOR_EVER, "mesh", restartPolicy="Always")
SHAPES: Mapping[str, Object] = {
    "alone": {},
    "after-setup": {"initContainers": [SETUP]},
    "after-failing-setup": {"initContainers": [busybox(FAILS, "setup")]},
    "with-sidecar": {"initContainers": [MESH]},
    "with-deadline": {"activeDeadlineSeconds": 50},
    "with-all": {"initContainers": [SETUP, MESH], "activeDeadlineSeconds": 150},
}
RESTARTS = {
    f"{command}-{policy.lower()}-{shape}": Life(
        spec_of(busybox(COMMANDS[command]), restartPolicy=policy, **SHAPES[shape])
    )
    for policy, command, shape in product(POLICIES, COMMANDS, SHAPES)
}

# Referenced objects ---------------------------------------------------------------------------------------------------

OBJECTS: list[tuple[str, Object]] = [
    ("serviceaccounts", {"metadata": {"name": "default"}}),
    ("serviceaccounts", {"metadata": {"name": "leaving"}}),
    ("configmaps", {"metadata": {"name": "settings"}, "data": {"color": "blue"}}),
    ("secrets", {"metadata": {"name": "passwords"}, "data": {"db": "eA=="}}),
]
"""The objects that exist from the start."""


def env(kind: str, name: str, key: str, **more: Any) -> Object:
    return {"env": [{"name": "X", "valueFrom": {kind: {"name": name, "key": key, **more}}}]}


def volume(**source: Any) -> Object:
    return spec_of(busybox(volumeMounts=[{"name": "v", "mountPath": "/v"}]), volumes=[{"name": "v", **source}])


def projected(**source: Any) -> Object:
    return volume(projected={"sources": [source]})


ITEMS = [{"key": "size", "path": "size"}]
TOKEN = {"serviceAccountToken": {"path": "token"}}


async def lose_account(client: Client, namespace: str, pod: str) -> None:
    await client.delete("serviceaccounts", "leaving", namespace)


NEEDS = {
    "env-of-missing-configmap": Life(spec_of(busybox(**env("configMapKeyRef", "no", "color")))),
    "env-of-missing-secret": Life(spec_of(busybox(**env("secretKeyRef", "no", "db")))),
    "env-of-missing-configmap-key": Life(spec_of(busybox(**env("configMapKeyRef", "settings", "size")))),
    "env-of-missing-secret-key": Life(spec_of(busybox(**env("secretKeyRef", "passwords", "mail")))),
    "env-of-optional-configmap": Life(spec_of(busybox(**env("configMapKeyRef", "no", "color", optional=True)))),
    "env-of-optional-key": Life(spec_of(busybox(**env("secretKeyRef", "passwords", "mail", optional=True)))),
    "env-from-missing-configmap": Life(spec_of(busybox(envFrom=[{"configMapRef": {"name": "no"}}]))),
    "env-from-missing-secret": Life(spec_of(busybox(envFrom=[{"secretRef": {"name": "no"}}]), restartPolicy="Never")),
    "env-from-optional-secret": Life(spec_of(busybox(envFrom=[{"secretRef": {"name": "no", "optional": True}}]))),
    "env-that-appears": Life(
        spec_of(busybox(**env("configMapKeyRef", "late", "color"))),
        {35: create("configmaps", "late", data={"color": "red"})},
    ),
    "env-of-second-container": Life(
        spec_of(busybox(), busybox(FOR_EVER, "other", **env("configMapKeyRef", "no", "color")))
    ),
    "env-of-init-container": Life(spec_of(initContainers=[{**SETUP, **env("secretKeyRef", "no", "db")}])),
    "volume-of-missing-configmap": Life(volume(configMap={"name": "no"})),
    "volume-of-missing-secret": Life(volume(secret={"secretName": "no"})),
    "volume-of-missing-configmap-key": Life(volume(configMap={"name": "settings", "items": ITEMS})),
    "volume-of-missing-secret-key": Life(volume(secret={"secretName": "passwords", "items": ITEMS})),
    "volume-of-optional-secret": Life(volume(secret={"secretName": "no", "optional": True})),
    "volume-that-appears": Life(
        volume(secret={"secretName": "later"}), {35: create("secrets", "later", data={"db": "eA=="})}
    ),
    "volume-of-missing-claim": Life(volume(persistentVolumeClaim={"claimName": "no"})),
    "projected-missing-secret": Life(projected(secret={"name": "no"})),
    "projected-missing-key": Life(projected(configMap={"name": "settings", "items": ITEMS})),
    "projected-optional-configmap": Life(projected(configMap={"name": "no", "optional": True})),
    "token-of-lost-account": Life({**projected(**TOKEN), "serviceAccountName": "leaving"}, {0: lose_account}),
}

# Invalid containers ---------------------------------------------------------------------------------------------------


def probe(kind: str, **more: Any) -> Object:
    return {f"{kind}Probe": {"httpGet": {"port": "http"}, **more}}


def sub_path(expression: str, value: str = "a") -> Object:
    mount = {"name": "v", "mountPath": "/v", "subPathExpr": expression}
    web = busybox(volumeMounts=[mount], env=[{"name": "X", "value": value}])
    return spec_of(web, volumes=[{"name": "v", "emptyDir": {}}])


NO_ROOT = {"runAsNonRoot": True}
REJECTIONS = {
    "root-by-user": Life(spec_of(busybox(securityContext={**NO_ROOT, "runAsUser": 0}))),
    "root-by-image": Life(spec_of(securityContext=NO_ROOT)),
    "not-root": Life(spec_of(busybox(securityContext={"runAsUser": 1000}), securityContext=NO_ROOT)),
    "readiness-of-unknown-port": Life(spec_of(busybox(**probe("readiness")))),
    "liveness-of-unknown-port": Life(spec_of(busybox(**probe("liveness")))),
    "startup-of-unknown-port": Life(spec_of(busybox(**probe("startup")))),
    "sub-path": Life(sub_path("$(X)/b")),
    "sub-path-of-unknown-variable": Life(sub_path("$(Y)")),
    "sub-path-that-leaves": Life(sub_path("$(X)", "../b")),
    "sub-path-from-root": Life(sub_path("$(X)", "/b")),
}

# Termination ----------------------------------------------------------------------------------------------------------


def hook(kind: str, seconds: int = 0, command: list[str] = ENDS) -> Object:
    return {"lifecycle": {kind: {"sleep": {"seconds": seconds}} if seconds else {"exec": {"command": command}}}}


ENDINGS = {
    "deleted": Life(spec_of(), {10: delete()}, KEPT),
    "deleted-after-its-end": Life(spec_of(busybox(ENDS), restartPolicy="Never"), {10: delete()}, KEPT),
    "deadline-that-changes": Life(spec_of(activeDeadlineSeconds=500), {35: patch(activeDeadlineSeconds=60)}),
    "deleted-between-restarts": Life(spec_of(busybox(FAILS)), {15: delete()}, KEPT),
    "deleted-during-post-start": Life(spec_of(busybox(**hook("postStart", 25))), {10: delete()}, KEPT),
    "deleted-during-setup": Life(spec_of(initContainers=[busybox(name="setup")]), {10: delete()}, KEPT),
    "deleted-without-image": Life(spec_of({**busybox(), "image": "web:no-such-tag"}), {10: delete()}, KEPT),
    "deadline-without-volume": Life({**volume(secret={"secretName": "no"}), "activeDeadlineSeconds": 50}),
    "deleted-polite": Life(spec_of(busybox(POLITE)), {10: delete()}, {**KEPT, "annotations": POLITE_NOTES}),
    "deleted-stubborn": Life(spec_of(busybox(STUBBORN)), {10: delete(5)}, {**KEPT, "annotations": STUBBORN_NOTES}),
    "deleted-at-once": Life(spec_of(), {10: delete(0)}, KEPT),
    "deleted-twice": Life(
        spec_of(busybox(STUBBORN)), {10: delete(500), 30: delete(20)}, {**KEPT, "annotations": STUBBORN_NOTES}
    ),
    "deleted-with-sidecar": Life(spec_of(initContainers=[MESH]), {10: delete()}, KEPT),
    "deleted-while-it-waits": Life(volume(secret={"secretName": "no"}), {10: delete()}, KEPT),
    "evicted": Life(spec_of(restartPolicy="Never"), {10: evict}, KEPT),
    "evicted-stubborn": Life(
        spec_of(busybox(STUBBORN), restartPolicy="OnFailure", terminationGracePeriodSeconds=15),
        {10: evict},
        {**KEPT, "annotations": STUBBORN_NOTES},
    ),
    "pre-stop": Life(spec_of(busybox(**hook("preStop", 25))), {10: delete()}, KEPT),
    "pre-stop-too-long": Life(spec_of(busybox(**hook("preStop", 25))), {10: delete(20)}, KEPT),
    "pre-stop-fails": Life(spec_of(busybox(**hook("preStop", command=["false"]))), {10: delete()}, KEPT),
    "post-start": Life(spec_of(busybox(**hook("postStart", 50)), terminationGracePeriodSeconds=90)),
    "post-start-fails": Life(spec_of(busybox(**hook("postStart", command=["false"])))),
}

# Rules, images, sizes -------------------------------------------------------------------------------------------------


async def open_gate(client: Client, namespace: str, pod: str) -> None:
    opened = {"status": {"conditions": [{"type": "example.com/open", "status": "True"}]}}
    await client.patch_status("pods", pod, opened, namespace)


def rule(action: str) -> list[Object]:
    return [{"action": action, "exitCodes": {"operator": "In", "values": [3]}}]


def sized(cpu: str, **more: Any) -> Object:
    return {"resources": {"requests": {"cpu": cpu}, "limits": {"cpu": cpu}}, **more}


def resize(cpu: str) -> Act:
    return patch("resize", containers=[{"name": "web", **sized(cpu)}])


REST = {
    "rule-restarts": Life(spec_of(busybox(FAILS, restartPolicy="Never", restartPolicyRules=rule("Restart")))),
    "rule-restarts-all": Life(
        spec_of(
            busybox(FAILS, restartPolicy="Never", restartPolicyRules=rule("RestartAllContainers")),
            busybox(name="b"),
        )
    ),
    "rule-restarts-setup": Life(
        spec_of(
            busybox(FAILS, restartPolicy="Never", restartPolicyRules=rule("RestartAllContainers")),
            initContainers=[SETUP, MESH],
            restartPolicy="Never",
        )
    ),
    "sidecar-that-changes": Life(
        spec_of(initContainers=[MESH]), {35: patch(initContainers=[{"name": "mesh", "image": "web:2"}])}
    ),
    "own-policy": Life(spec_of(busybox(FAILS, restartPolicy="Never"), busybox(name="b"))),
    "own-policies": Life(spec_of(busybox(FAILS, restartPolicy="Never"), busybox(ENDS, "b", restartPolicy="Never"))),
    "debugged": Life(
        spec_of(),
        {10: patch("ephemeralcontainers", ephemeralContainers=[busybox(FAILS, "failed"), busybox(name="shell")])},
    ),
    "image-that-is-missing": Life(spec_of({**busybox(), "image": "web:no-such-tag"})),
    "image-that-is-repaired": Life(
        spec_of({**busybox(), "image": "web:no-such-tag"}), {35: patch(containers=[{"name": "web", "image": "web:1"}])}
    ),
    "image-without-syntax": Life(spec_of({**busybox(), "image": "Web:1:2"})),
    "image-that-changes": Life(spec_of(), {35: patch(containers=[{"name": "web", "image": "web:2"}])}),
    "resized": Life(spec_of(busybox(**sized("1"))), {35: resize("2")}),
    "resized-too-much": Life(spec_of(busybox(**sized("1"))), {35: resize("7")}),
    "resized-by-restart": Life(
        spec_of(busybox(**sized("1", resizePolicy=[{"resourceName": "cpu", "restartPolicy": "RestartContainer"}]))),
        {35: resize("2")},
    ),
    "gate-that-opens": Life(spec_of(readinessGates=[{"conditionType": "example.com/open"}]), {35: open_gate}),
    "gated": Life(spec_of(readinessGates=[{"conditionType": "example.com/open"}])),
}

OTHERS: Mapping[str, Life] = {**NEEDS, **REJECTIONS, **ENDINGS, **REST}
