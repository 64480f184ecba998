"""A pod for each field that changes what a client sees, and the changes that a pod's spec allows.

Each pod is observed at rest. test_fields.py accounts for the fields that no scenario has.
"""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial
from typing import Any

from tests.apiserver.nodes.scenarios.player import Player
from tests.apiserver.nodes.scenarios.scenarios import (
    ABSENT_VOLUME,
    FINISHED,
    FOREVER,
    IGNORES_TERM,
    KEPT,
    MOUNT,
    RUNNING,
    SERVES,
    Scenario,
    shell,
)
from tests.apiserver.nodes.sequences.kinds import MISSING_IMAGE

REST_S = 4.0
"""The time in which a kubelet reports what follows a state at once."""
STOPS = f"trap 'exit 143' TERM; {FOREVER} & wait"
"""Ends on SIGTERM as a simulated container does by default. Without the trap, process 1 would ignore the signal."""
READY = r"Ready=True ContainersReady=True"
CREATING = "main=waiting:ContainerCreating"
CONFIG_ERROR = "CreateContainerConfigError"
OTHER_IMAGE = "web:1"


def server(name: str = "main", **fields: Any) -> dict[str, Any]:
    return shell(STOPS, name, **fields)


def image_only(name: str = "main", **fields: Any) -> dict[str, Any]:
    """Returns a container that runs the command of its image, which is `sh`."""
    return {"name": name, "image": "busybox:1", **fields}


def observe(player: Player, state: str, stage: str) -> None:
    player.wait_for(state, stage)
    player.pass_time(REST_S)
    player.status()
    player.events()


def rests(state: str, container: dict[str, Any], player: Player, commands: Sequence[str] = (), **fields: Any) -> None:
    """Observes a pod in a state that it keeps, and the output of `commands` in it."""
    player.create(container, **fields)
    observe(player, state, "at rest")
    for command in commands:
        player.exec("sh", "-c", command)


def runs(*commands: str, container: dict[str, Any] | None = None, **fields: Any) -> Scenario:
    return partial(rests, READY, server(**container or {}), commands=commands, **fields)


def with_objects(objects: Sequence[tuple[str, str, dict[str, Any]]], scenario: Scenario) -> Scenario:
    """Returns a scenario that first creates objects from their resources, names and fields."""

    def play(player: Player) -> None:
        for resource, name, fields in objects:
            player.add(resource, name, **fields)
        scenario(player)

    return play


def prints(container: dict[str, Any], player: Player) -> None:
    rests(FINISHED, container, player)
    player.log("")


def changes(
    container: dict[str, Any],
    before: str,
    patch: dict[str, Any],
    after: str,
    player: Player,
    subresource: str = "",
    **fields: Any,
) -> None:
    """Observes a pod in the state `before`, patches it, and observes it in the state `after`."""
    player.create(container, **fields)
    observe(player, before, "before")
    player.patch(patch, subresource)
    observe(player, after, "after")


def is_deleted(container: dict[str, Any], player: Player, **fields: Any) -> None:
    player.create(container, **{"metadata": KEPT, **fields})
    observe(player, RUNNING, "running")
    player.delete()
    observe(player, FINISHED, "deleted")


# Commands and variables -----------------------------------------------------------------------------------------------

SETTINGS = ("configmaps", "settings", {"data": {"COLOR": "blue", "not-a-name": "x"}})
PASSWORD = ("secrets", "password", {"stringData": {"WORD": "open"}})


def variable(name: str, source: str, /, **fields: Any) -> dict[str, Any]:
    return {"name": name, "valueFrom": {source: fields}}


LIMITS = {"requests": {"cpu": "10m", "memory": "16Mi"}, "limits": {"cpu": "500m", "memory": "64Mi"}}
VARIABLES = {
    "envFrom": [
        {"configMapRef": {"name": "settings"}, "prefix": "MY_"},
        {"secretRef": {"name": "absent", "optional": True}},
    ],
    "env": [
        variable("WORD", "secretKeyRef", name="password", key="WORD"),
        variable("NONE", "configMapKeyRef", name="settings", key="absent", optional=True),
        variable("POD", "fieldRef", fieldPath="metadata.name"),
        variable("CPU", "resourceFieldRef", resource="limits.cpu"),
        variable("MEMORY", "resourceFieldRef", resource="requests.memory", divisor="1Mi"),
        {"name": "BOTH", "value": "$(MY_COLOR) $(LATER) $$(WORD)"},
        {"name": "LATER", "value": "x"},
    ],
    "resources": LIMITS,
}
SERVICE = ("services", "db", {"spec": {"ports": [{"port": 5432}]}})

COMMANDS: dict[str, Scenario] = {
    "shell-without-input": partial(rests, FINISHED, image_only(command=["sh"])),
    "stdin": partial(rests, READY, image_only(command=["sh"], stdin=True)),
    "stdin-once": partial(rests, READY, image_only(stdin=True, stdinOnce=True)),
    "tty": partial(rests, READY, image_only(command=["cat"], tty=True)),
    "tty-with-script": partial(prints, shell("echo one; sleep 2", stdin=True, tty=True)),
    "args": partial(prints, image_only(args=["echo", "$(A)", "$(B)", "$$(A)"], env=[{"name": "A", "value": "a"}])),
    "working-dir": runs("pwd", container={"workingDir": "/tmp/new"}),
    "variables": with_objects(
        [SETTINGS, PASSWORD], runs('echo "$MY_COLOR,$WORD,$POD,$CPU,$MEMORY,$BOTH"', container=VARIABLES)
    ),
    "missing-key": with_objects(
        [PASSWORD],
        partial(rests, CONFIG_ERROR, server(env=[variable("A", "secretKeyRef", name="password", key="absent")])),
    ),
    "service-links": with_objects([SERVICE], runs("echo $DB_SERVICE_PORT")),
    "no-service-links": with_objects([SERVICE], runs("echo $DB_SERVICE_PORT", enableServiceLinks=False)),
}

# Names and networks ---------------------------------------------------------------------------------------------------

HOSTNAMES = ("hostname", "echo $HOSTNAME")
NAMED = {"hostname": "one", "subdomain": "all"}
RESOLVER = {"nameservers": ["192.0.2.1"], "searches": ["example.com"], "options": [{"name": "ndots", "value": "2"}]}

NAMES: dict[str, Scenario] = {
    "hostname": runs(*HOSTNAMES, "hostname -f", **NAMED),
    "hostname-as-fqdn": runs(*HOSTNAMES, setHostnameAsFQDN=True, **NAMED),
    "fqdn-too-long": partial(rests, CREATING, server(), setHostnameAsFQDN=True, hostname="h" * 40, subdomain="all"),
    "host-network": runs(*HOSTNAMES, hostNetwork=True, hostname="one"),
    "host-aliases": runs("tail -n 2 /etc/hosts", hostAliases=[{"ip": "192.0.2.7", "hostnames": ["a", "b"]}]),
    "dns-config": runs("cat /etc/resolv.conf", dnsPolicy="None", dnsConfig=RESOLVER),
    "too-many-nameservers": runs(dnsConfig={"nameservers": ["192.0.2.1", "192.0.2.2", "192.0.2.3"]}),
}

# Resources and security -----------------------------------------------------------------------------------------------


def resizes(resources: dict[str, Any], after: str, **container: Any) -> Scenario:
    patch = {"spec": {"containers": [{"name": "main", "resources": resources}]}}
    return partial(
        changes,
        server(resources=LIMITS, **container),
        READY,
        patch,
        after,
        subresource="/resize",
        restartPolicy="Always",
    )


def with_runtime_class(name: str, scenario: Scenario, **fields: Any) -> Scenario:
    resource = "/apis/node.k8s.io/v1/runtimeclasses"
    return with_objects([(resource, name, fields)], partial(scenario, runtimeClassName=name))


RESTARTED = r"main=running\+started\+ready\+restarts:1"
RESTART_FOR_MEMORY = [{"resourceName": "memory", "restartPolicy": "RestartContainer"}]
READ_ONLY_ROOT = {"securityContext": {"readOnlyRootFilesystem": True}}

RESOURCES: dict[str, Scenario] = {
    "guaranteed": runs(
        container={"resources": {"limits": {"cpu": "0.1", "memory": "64M", "ephemeral-storage": "1Mi"}}}
    ),
    "tiny-cpu": runs(container={"resources": {"requests": {"cpu": "1m"}, "limits": {"cpu": "5m"}}}),
    "memory-in-millibytes": partial(rests, CREATING, server(resources={"limits": {"memory": "128m"}})),
    "pod-resources": runs(resources=LIMITS),
    "resize": resizes({"requests": {"cpu": "20m"}, "limits": {"memory": "128Mi"}}, READY),
    "resize-with-restart": resizes({"limits": {"memory": "128Mi"}}, RESTARTED, resizePolicy=RESTART_FOR_MEMORY),
    "resize-infeasible": resizes({"requests": {"cpu": "1000"}, "limits": {"cpu": "1000"}}, "PodResizePending"),
    "overhead": with_runtime_class("runc", runs(), handler="runc", overhead={"podFixed": {"cpu": "10m"}}),
    "unknown-runtime-handler": with_runtime_class("unknown", partial(rests, CREATING, server()), handler="unknown"),
    "user": runs("id -u; id -g", securityContext={"runAsUser": 1000, "runAsGroup": 2000, "runAsNonRoot": True}),
    "non-root-as-root": partial(rests, CONFIG_ERROR, server(securityContext={"runAsNonRoot": True, "runAsUser": 0})),
    "non-root-with-root-image": partial(
        rests, f"{CONFIG_ERROR}|{READY}", server(), securityContext={"runAsNonRoot": True}
    ),
    "read-only-root": partial(rests, FINISHED, shell("sleep 2; echo a > /file", **READ_ONLY_ROOT)),
}

# Probes, hooks and gates ----------------------------------------------------------------------------------------------

FAILS = {"exec": {"command": ["false"]}}
FAILING_PROBE = {**FAILS, "initialDelaySeconds": 3, "periodSeconds": 1, "failureThreshold": 2}
LATE_PROBE = {**FAILING_PROBE, "initialDelaySeconds": 20}
GATE = "example.com/gate"


def probe_with(*command: str) -> dict[str, Any]:
    return {"exec": {"command": command}, "periodSeconds": 1}


def has_other_container(container: dict[str, Any], player: Player) -> None:
    player.create(container, server("other"))
    observe(player, "main=terminated", "at rest")


PROBES: dict[str, Scenario] = {
    "readiness-fails": partial(rests, RUNNING, server(readinessProbe={**FAILS, "periodSeconds": 1})),
    "liveness-fails": partial(rests, FINISHED, server(livenessProbe=FAILING_PROBE)),
    "liveness-fails-beside-other": partial(has_other_container, server(livenessProbe=FAILING_PROBE)),
    "liveness-restarts": partial(rests, RESTARTED, server(livenessProbe=LATE_PROBE), restartPolicy="Always"),
    "liveness-of-sidecar": partial(
        rests,
        r"sidecar=running\S*restarts:1",
        server(),
        initContainers=[server("sidecar", restartPolicy="Always", livenessProbe=LATE_PROBE)],
    ),
    "probe-prints": partial(rests, RUNNING, server(readinessProbe=probe_with("sh", "-c", "echo not yet; exit 2"))),
    "probe-times-out": partial(rests, RUNNING, server(readinessProbe=probe_with("sleep", "3"))),
    "startup-fails": partial(rests, FINISHED, server(startupProbe=FAILING_PROBE)),
    "probe-of-unknown-port": partial(
        rests, RUNNING, server(readinessProbe={"httpGet": {"port": "web"}, "periodSeconds": 1})
    ),
    "post-start-fails": partial(
        rests, FINISHED, server(lifecycle={"postStart": {"exec": {"command": ["sh", "-c", "sleep 1; exit 1"]}}})
    ),
    "pre-stop-fails": partial(is_deleted, server(lifecycle={"preStop": FAILS})),
    "readiness-gate": partial(
        changes,
        server(),
        RUNNING,
        {"status": {"conditions": [{"type": GATE, "status": "True"}]}},
        r" Ready=True",
        subresource="/status",
        readinessGates=[{"conditionType": GATE}],
    ),
    "scheduling-gate": partial(
        changes,
        server(),
        "SchedulingGated",
        {"spec": {"schedulingGates": None}},
        READY,
        schedulingGates=[{"name": GATE}],
    ),
    "new-deadline": partial(changes, server(), READY, {"spec": {"activeDeadlineSeconds": 1}}, FINISHED),
    "new-toleration": partial(
        changes,
        server(),
        READY,
        {"spec": {"tolerations": [{"operator": "Exists"}, {"key": "new", "operator": "Exists"}]}},
        READY,
        tolerations=[{"operator": "Exists"}],
    ),
}

# Volumes --------------------------------------------------------------------------------------------------------------


def with_claim(name: str, mode: str, state: str, container: dict[str, Any], selector: Any = None) -> Scenario:
    """Returns a scenario whose pod has the volume `settings`, from a PVC with this volumeMode.

    The PVC names its PersistentVolume, unless it has a `selector`.
    """
    common = {"accessModes": ["ReadWriteOnce"], "volumeMode": mode, "storageClassName": ""}
    source = {"hostPath": {"path": "/tmp"}}
    if mode == "Block":
        anywhere = {"matchExpressions": [{"key": "kubernetes.io/hostname", "operator": "Exists"}]}
        source = {"local": {"path": "/dev/null"}, "nodeAffinity": {"required": {"nodeSelectorTerms": [anywhere]}}}
    volume = {"spec": {**common, **source, "capacity": {"storage": "1Gi"}}}
    choice = {"selector": selector} if selector else {"volumeName": name}
    claim = {"spec": {**common, **choice, "resources": {"requests": {"storage": "1Gi"}}}}
    volumes = [{"name": "settings", "persistentVolumeClaim": {"claimName": "data"}}]
    return with_objects(
        [("/api/v1/persistentvolumes", name, volume), ("persistentvolumeclaims", "data", claim)],
        partial(rests, state, container, volumes=volumes),
    )


UNMOUNTED = [
    {"name": "config-map", "configMap": {"name": "absent"}},
    {"name": "secret", "secret": {"secretName": "absent"}},
    {"name": "host-path", "hostPath": {"path": "/absent", "type": "Directory"}},
]
MOUNTED = [
    {"name": "settings", "configMap": {"name": "settings"}},
    {"name": "optional", "secret": {"secretName": "absent", "optional": True}},
    {"name": "scratch", "emptyDir": {}},
]
MOUNTS = [
    {"name": "settings", "mountPath": "/tmp/settings", "readOnly": True},
    {"name": "settings", "mountPath": "/tmp/color", "subPath": "COLOR"},
    {"name": "optional", "mountPath": "/tmp/optional"},
    {"name": "scratch", "mountPath": "/tmp/scratch"},
]
ABSENT_KEY = [{"name": "settings", "configMap": {"name": "settings", "items": [{"key": "absent", "path": "a"}]}}]
ABSENT_WORD = {"secretName": "password", "items": [{"key": "absent", "path": "a"}]}

VOLUMES: dict[str, Scenario] = {
    "unmounted-volumes": runs(volumes=UNMOUNTED),
    "mounts": with_objects(
        [SETTINGS], runs("cat /tmp/settings/COLOR /tmp/color", container={"volumeMounts": MOUNTS}, volumes=MOUNTED)
    ),
    "missing-item": with_objects([SETTINGS], partial(rests, CREATING, server(**MOUNT), volumes=ABSENT_KEY)),
    "missing-item-of-secret": with_objects(
        [PASSWORD], partial(rests, CREATING, server(**MOUNT), volumes=[{"name": "settings", "secret": ABSENT_WORD}])
    ),
    "missing-secret": partial(
        rests, CREATING, server(**MOUNT), volumes=[{"name": "settings", "secret": {"secretName": "absent"}}]
    ),
    "token": with_objects(
        [("serviceaccounts", "robot", {})], runs(serviceAccountName="robot", automountServiceAccountToken=True)
    ),
    "claim": with_claim("claim", "Filesystem", READY, server(**MOUNT)),
    "claim-selects-nothing": with_claim(
        "unlabeled", "Filesystem", "Unschedulable", server(**MOUNT), {"matchLabels": {"no": "volume"}}
    ),
    "block-as-mount": with_claim("block-as-mount", "Block", CREATING, server(**MOUNT)),
    "filesystem-as-device": with_claim(
        "filesystem-as-device",
        "Filesystem",
        CREATING,
        server(volumeDevices=[{"name": "settings", "devicePath": "/dev/data"}]),
    ),
}

# Ephemeral containers -------------------------------------------------------------------------------------------------


def is_debugged(debugger: dict[str, Any], after: str, main: dict[str, Any] | None = None, **fields: Any) -> Scenario:
    patch = {"spec": {"ephemeralContainers": [debugger]}}
    return partial(changes, main or server(), "=running", patch, after, subresource="/ephemeralcontainers", **fields)


def outlives_pod(player: Player) -> None:
    is_debugged(server("debug"), "debug=running", metadata=KEPT)(player)
    player.delete()
    observe(player, FINISHED, "deleted")


EPHEMERAL: dict[str, Scenario] = {
    "ephemeral-runs": outlives_pod,
    "ephemeral-fails": is_debugged(
        shell("sleep 2; exit 3", "debug", targetContainerName="main"), "debug=terminated", restartPolicy="Always"
    ),
    "ephemeral-during-init": is_debugged(server("debug"), "debug=running", initContainers=[server("init")]),
    "ephemeral-config-error": is_debugged(
        server("debug", envFrom=[{"secretRef": {"name": "absent"}}]), f"debug=waiting:{CONFIG_ERROR}"
    ),
    "ephemeral-mounts-missing-volume": is_debugged(server("debug", **MOUNT), RUNNING, **ABSENT_VOLUME),
}

# Images ---------------------------------------------------------------------------------------------------------------


def new_image(image: str, name: str = "main", field: str = "containers") -> dict[str, Any]:
    return {"spec": {field: [{"name": name, "image": image}]}}


def gets_missing_image(policy: str, player: Player) -> None:
    """The pod then changes between two reasons, so it is observed as soon as it has the second one."""
    player.create(server(), restartPolicy=policy)
    observe(player, READY, "before")
    player.patch(new_image(MISSING_IMAGE))
    player.wait_for(f"ImagePullBackOff|{FINISHED}", "after")
    player.status()
    player.events()


def gets_image(container: dict[str, Any], before: str, player: Player) -> None:
    """The new image must not wait for the backoff of the old one, which lasts 20 s."""
    player.create(container, restartPolicy="Always")
    player.wait_for(before, "before")
    player.status()
    player.patch(new_image(OTHER_IMAGE))
    player.pass_time(REST_S)
    player.wait_for("", "after")
    player.status()
    player.events()


def stops_slowly(player: Player) -> None:
    player.create(shell(SERVES), restartPolicy="Always", terminationGracePeriodSeconds=15, metadata=IGNORES_TERM)
    observe(player, READY, "before")
    player.patch(new_image(OTHER_IMAGE))
    observe(player, RUNNING, "stopping")
    observe(player, RESTARTED, "after")


def has_finished_container(player: Player) -> None:
    player.create(server(), shell("sleep 2", "short"), restartPolicy="OnFailure")
    observe(player, "short=terminated", "before")
    player.patch(new_image(OTHER_IMAGE, "short"))
    observe(player, "short=terminated", "after")


POLICIES = {"always": "Always", "on-failure": "OnFailure", "never": "Never"}
PULL_SECRET = (
    "secrets",
    "registry",
    {"type": "kubernetes.io/dockerconfigjson", "stringData": {".dockerconfigjson": "{}"}},
)

IMAGES: dict[str, Scenario] = {
    "full-image-name": runs(container={"image": "docker.io/library/busybox:1", "imagePullPolicy": "IfNotPresent"}),
    "pull-secrets": with_objects(
        [PULL_SECRET], runs(imagePullSecrets=[{"name": "absent"}, {"name": "registry"}, {"name": "other"}])
    ),
    **{
        f"new-image-{name}": partial(
            changes, server(), READY, new_image(OTHER_IMAGE), f"{RESTARTED}|{FINISHED}", restartPolicy=policy
        )
        for name, policy in POLICIES.items()
    },
    **{f"missing-image-{name}": partial(gets_missing_image, policy) for name, policy in POLICIES.items()},
    "new-name-of-image": partial(
        changes, server(), READY, new_image("docker.io/library/busybox:1"), RESTARTED, restartPolicy="Always"
    ),
    "new-image-stops-slowly": stops_slowly,
    "new-image-after-pull-error": partial(gets_image, server(image=MISSING_IMAGE), "ImagePullBackOff"),
    "new-image-in-crash-loop": partial(gets_image, shell("sleep 10; exit 1"), r"CrashLoopBackOff\+restarts:2"),
    "new-image-of-finished-container": has_finished_container,
    "new-image-of-finished-init": partial(
        changes,
        server(),
        READY,
        new_image(OTHER_IMAGE, "init", "initContainers"),
        READY,
        restartPolicy="Always",
        initContainers=[shell("sleep 2", "init")],
    ),
    "new-image-of-running-init": partial(
        changes,
        server(),
        "init=running",
        new_image(OTHER_IMAGE, "init", "initContainers"),
        "init=running",
        restartPolicy="Always",
        initContainers=[server("init")],
    ),
    "new-image-of-sidecar": partial(
        changes,
        server(),
        READY,
        new_image(OTHER_IMAGE, "sidecar", "initContainers"),
        r"sidecar=running\S*restarts:1",
        initContainers=[server("sidecar", restartPolicy="Always")],
    ),
}

FIELD_SCENARIOS = COMMANDS | NAMES | RESOURCES | PROBES | VOLUMES | EPHEMERAL | IMAGES
"""These scenarios can share a node."""
