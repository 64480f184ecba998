"""What is asked of a node: logs and exec in each state of a container, the ends of a pod, rejections, and pressure.

The image `busybox:1` is any BusyBox. A state that is observed lasts several seconds, so that a real node is still in it.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Any

from tests.apiserver.nodes.scenarios.player import Player
from tests.apiserver.nodes.sequences.kinds import MISSING_IMAGE

RECORDING = Path(__file__).parent / "testdata" / "kubelet.json"
Scenario = Callable[[Player], None]

RUNNING = r"^Running.*main=running"
FINISHED = r"^(Succeeded|Failed)"
FOREVER = "sleep 3600"
KEPT = {"finalizers": ["example.com/keep"]}
"""The metadata of a pod whose last status can be read after its deletion."""
ABSENT_VOLUME = {"volumes": [{"name": "settings", "configMap": {"name": "absent"}}]}
ABSENT_VARIABLES = {"envFrom": [{"configMapRef": {"name": "absent"}}]}
MOUNT = {"volumeMounts": [{"name": "settings", "mountPath": "/settings"}]}


def shell(script: str = FOREVER, name: str = "main", **fields: Any) -> dict[str, Any]:
    return {"name": name, "image": "busybox:1", "command": ["sh", "-c", script], **fields}


def probe(player: Player, container: str = "main") -> None:
    """Sends the requests whose responses depend on the state of a container that does not run."""
    player.log(*(f"container={container}{option}" for option in ("", "&previous=true", "&follow=true")))
    player.exec("echo", "hello", options=f"container={container}&stdout=true")


# The states of a container --------------------------------------------------------------------------------------------


def waits(container: dict[str, Any], state: str, player: Player, **fields: Any) -> None:
    player.create(container, **fields)
    player.wait_for(state, "waiting")
    probe(player)
    player.status()
    player.events()


def may_not_pull(player: Player) -> None:
    # Without this annotation, a simulated node has every image.
    player.patch_node({"metadata": {"annotations": {"nodes.kvcluster/loaded-images": "busybox:1"}}})
    waits(shell(image="absent:1", imagePullPolicy="Never"), "ErrImageNeverPull", player)


def initializes(player: Player) -> None:
    player.create(shell(), initContainers=[shell(f"echo first; {FOREVER}", "first"), shell("true", "second")])
    player.wait_for("first=running", "initializing")
    player.log("", "container=first", "container=other")
    player.exec("echo", "hello", options="container=first&stdout=true")
    probe(player, "second")
    probe(player)
    player.status()
    player.events()


def has_two_containers(player: Player) -> None:
    player.create(shell(), shell("echo done", "short"), initContainers=[shell("echo ready", "init")])
    player.wait_for(f"{RUNNING}.*short=terminated", "running")
    player.log("", "container=other")
    player.exec("true")
    player.exec("true", options="container=other&stdout=true")
    probe(player, "init")
    probe(player, "short")
    player.status()
    player.events()


def restarts(player: Player) -> None:
    player.create(shell("echo start; sleep 10; echo end; exit 1"), restartPolicy="Always")
    player.wait_for(r"main=running\S*restarts:1", "restarted")
    player.log("", "previous=true", "previous=true&follow=true", "previous=true&tailLines=1&timestamps=true")
    player.exec("echo", "hello")
    player.status()
    finish_log = player.open_log("follow=true")
    player.wait_for(r"main=(terminated|waiting)\S*restarts:1")
    finish_log()


def crashes_in_a_loop(player: Player) -> None:
    player.create(shell("echo start; sleep 2; exit 1"), restartPolicy="Always")
    player.wait_for(r"CrashLoopBackOff\+restarts:2", "backoff")
    probe(player)
    player.status()
    player.events()


# The options ----------------------------------------------------------------------------------------------------------

LOG_OPTIONS = (
    "", "timestamps=true", "follow=true", "follow=true&tailLines=1", "follow=true&limitBytes=6", "previous=true",
    "tailLines=0", "tailLines=1", "tailLines=2", "tailLines=100", "tailLines=2&timestamps=true", "tailLines=2&limitBytes=3",
    "limitBytes=1", "limitBytes=4", "limitBytes=1000", "limitBytes=33&timestamps=true",
    "sinceSeconds=3600", "sinceTime=2001-01-01T00:00:00Z", "sinceTime=2201-01-01T00:00:00Z",
    "sinceTime=2001-01-01T00:00:00.5%2B02:00", "sinceTime=2201-01-01T00:00:00Z&tailLines=1",
    "timestamps=1", "timestamps=True", "timestamps=yes", "timestamps=", "timestamps=false", "timestamps=False", "timestamps=0",
    "tailLines=-1", "tailLines=x", "tailLines=1.5", "tailLines=", "tailLines=1&tailLines=2", "limitBytes=0", "limitBytes=-1",
    "limitBytes=x", "limitBytes=", "sinceSeconds=0", "sinceSeconds=-1", "sinceSeconds=x", "sinceSeconds=", "sinceTime=",
    "sinceTime=yesterday", "sinceTime=2001-01-01", "sinceSeconds=1&sinceTime=2001-01-01T00:00:00Z", "tailLines=-1&limitBytes=0",
    "container=", "container=other", "container=other&tailLines=-1", "stream=Stderr", "stream=other", "unknown=1",
)  # fmt: skip


def has_log_options(player: Player) -> None:
    # The runtime reads stdout and stderr from two pipes, so only a pause fixes the order of their lines.
    player.create(shell("echo one; sleep 1; echo two >&2; sleep 1; echo; echo three"))
    player.wait_for(FINISHED, "finished")
    player.log(*LOG_OPTIONS)


def has_old_lines(player: Player) -> None:
    player.create(shell(f"echo old; sleep 12; echo new; {FOREVER}"))
    player.wait_for(RUNNING, "running")
    player.pass_time(13)
    player.log("sinceSeconds=9", "sinceSeconds=9&tailLines=2", "sinceSeconds=60", "follow=true&limitBytes=5")


def has_no_last_newline(player: Player) -> None:
    player.create(shell("echo one; echo two; printf thr; sleep 8; printf ee"))
    player.wait_for(RUNNING, "running")
    player.log("", "tailLines=1")
    finish_log = player.open_log("follow=true")
    player.wait_for(FINISHED, "finished")
    finish_log()
    player.log("", "timestamps=true", "tailLines=1", "tailLines=2")


def runs_commands(player: Player) -> None:
    player.create(shell())
    player.wait_for(RUNNING, "running")
    player.exec("true")
    player.exec("false")
    for options in ("stdout=true&stderr=true", "stdout=true", "stderr=true", "stdout=1&stderr=True", "stdout=false"):
        player.exec("sh", "-c", "echo out; echo err >&2; exit 3", options=options)
    player.exec("false", options="stdout=true&tty=true")
    player.exec("nosuch")
    player.exec("sh", "-c", "exit 300")
    player.exec("echo hello")
    player.exec()
    player.log("")


# The ends of a pod ----------------------------------------------------------------------------------------------------


def ends(script: str, player: Player, **fields: Any) -> None:
    """The pod ends by itself, while a client follows its log and runs a command."""
    player.create(shell(script), **fields)
    player.wait_for(RUNNING, "running")
    finish_log, finish_exec = player.open_log("follow=true"), player.open_exec("sleep", "3600")
    player.wait_for(FINISHED, "finished")
    finish_log()
    finish_exec()
    player.pass_time(3)
    probe(player)
    player.status()
    player.events()


def never_runs(container: dict[str, Any], player: Player, **fields: Any) -> None:
    player.create(container, **fields)
    player.wait_for(FINISHED, "finished")
    player.pass_time(3)
    probe(player)
    player.status()
    player.events()


def is_deleted(player: Player) -> None:
    """The shell is process 1, which ignores SIGTERM. The annotation says that to a simulated node."""
    annotations = {"nodes.kvcluster/terminate-after-seconds": "3600"}
    player.create(shell(f"echo start; {FOREVER}; true"), metadata={"annotations": annotations})
    player.wait_for(RUNNING, "running")
    finish_log, finish_exec = player.open_log("follow=true"), player.open_exec("sleep", "3600")
    player.delete()
    player.pass_time(1)
    player.wait_for("deleting", "terminating")
    player.log("")
    player.exec("echo", "hello")
    player.status()
    player.wait_for("gone", "gone")
    finish_log()
    finish_exec()
    probe(player)
    player.events()


def is_deleted_but_kept(
    container: dict[str, Any], state: str, player: Player, annotations: Any = None, **fields: Any
) -> None:
    player.create(container, metadata={**KEPT, "annotations": annotations}, **fields)
    player.wait_for(state)
    player.pass_time(3)
    player.delete()
    player.wait_for(FINISHED, "finished")
    player.pass_time(3)
    player.status()
    player.events()


# Termination messages -------------------------------------------------------------------------------------------------

FALLBACK = {"terminationMessagePolicy": "FallbackToLogsOnError"}
TO_FILE = "> /dev/termination-log"


def count(last: int, text: str = "") -> str:
    return f"i=1; while [ $i -le {last} ]; do echo $i{text}; i=$((i+1)); done"


def leaves_messages(containers: list[dict[str, Any]], player: Player) -> None:
    player.create(*containers)
    player.wait_for(FINISHED, "finished")
    player.pass_time(3)
    player.status()
    player.events()


# A pod with three containers has room for three whole messages.
MESSAGES = {
    "file": [
        shell(f"echo log; echo done {TO_FILE}", "succeeds"),
        shell(f"echo log; printf broken {TO_FILE}; exit 1", "fails"),
        shell("echo log; exit 1", "silent"),
    ],
    "file-written-twice": [
        shell(f"echo one {TO_FILE}; echo two {TO_FILE}", "replaces"),
        shell(f"echo one {TO_FILE}; echo two >{TO_FILE}", "appends"),
        shell("echo one | tee /dev/termination-log", "tee"),
    ],
    "custom-path": [
        shell("echo custom > /tmp/message", "custom", terminationMessagePath="/tmp/message"),
        shell(f"echo default {TO_FILE}", "default", terminationMessagePath="/tmp/message"),
    ],
    "fallback": [
        shell("echo log", "succeeds", **FALLBACK),
        shell("echo out; sleep 1; echo err >&2; sleep 1; printf last; exit 1", "fails", **FALLBACK),
        shell(f"echo log; echo file {TO_FILE}; exit 1", "has-file", **FALLBACK),
        shell(f"echo log; : {TO_FILE}; exit 1", "empty-file", **FALLBACK),
        shell(f"echo log; echo file {TO_FILE}", "succeeds-with-file", **FALLBACK),
        shell("exit 1", "silent", **FALLBACK),
    ],
    "limits": [
        shell(f"{count(100, '-' * 50)} {TO_FILE}", "long-file"),
        shell(f"{count(100)}; exit 1", "many-lines", **FALLBACK),
        shell(f"{count(50, '-' * 50)}; exit 1", "long-lines", **FALLBACK),
    ],
    "no-last-newline": [shell(f"{count(100)}; printf last; exit 1", **FALLBACK)],
    "limit-of-pod": [shell(f"{count(100, '-' * 50)} {TO_FILE}", name) for name in "abcd"],
}


# Rejections -----------------------------------------------------------------------------------------------------------


def is_rejected(container: dict[str, Any], player: Player, **fields: Any) -> None:
    """The pod names its node, so that the scheduler does not keep it away."""
    player.create(container, nodeName=player.node, **fields)
    player.wait_for(FINISHED, "rejected")
    probe(player)
    player.status()
    player.events()


def is_admitted(container: dict[str, Any], player: Player, **fields: Any) -> None:
    player.create(container, nodeName=player.node, **fields)
    player.wait_for(f"{RUNNING}|{FINISHED}", "admitted")
    player.status()
    player.events()


def asks_for(amounts: dict[str, str], **fields: Any) -> dict[str, Any]:
    return shell(resources={"requests": amounts, "limits": amounts}, **fields)


def has_rival(rival: dict[str, Any], container: dict[str, Any], player: Player, **fields: Any) -> None:
    player.create(rival, name="rival")
    player.wait_for(RUNNING, name="rival")
    is_rejected(container, player, **fields)


def finds_node_full(player: Player) -> None:
    # These pods wait for a volume, so they cost a real node little.
    for number in range(int(player.read_node()["status"]["allocatable"]["pods"])):
        player.create(shell(**MOUNT), name=f"filler-{number}", nodeName=player.node, **ABSENT_VOLUME)
    player.pass_time(5)
    is_rejected(shell(), player)


def lacks_extended_resource(player: Player) -> None:
    widgets = {"example.com/widget": "1"}
    player.patch_node({"status": {"capacity": widgets, "allocatable": widgets}}, "/status")
    player.pass_time(12)  # A kubelet updates its Node every 10 s.
    is_rejected(asks_for({"example.com/widget": "2"}), player)


def is_rejected_and_evicted(player: Player) -> None:
    """The taint eviction controller deletes the pod at the same moment, so the rest of its status depends on a race."""
    player.create(shell(), nodeName=player.node, metadata=KEPT)
    player.wait_for(FINISHED, "rejected")
    player.reason()
    player.events()


def meets_taint(effect: str, scenario: Scenario, player: Player) -> None:
    player.patch_node({"spec": {"taints": [{"key": "example.com/taint", "value": "x", "effect": effect}]}})
    try:
        player.pass_time(2)
        scenario(player)
    finally:
        player.patch_node({"spec": {"taints": None}})


# Pressure and limits -------------------------------------------------------------------------------------------------

IGNORES_TERM = {"annotations": {"nodes.kvcluster/terminate-after-seconds": "3600"}}
SERVES = f"echo start; {FOREVER}; true"
LOST = "main=terminated:ContainerStatusUnknown"
COPIES = 5
"""A kubelet removes the containers of an evicted pod while it still reads their exit codes. It lost those of 7 in 15 pods.

If no copy has the wanted outcome, record the scenario again.
"""


def is_evicted(containers: list[dict[str, Any]], state: str, outcome: str, player: Player, **fields: Any) -> None:
    """Evicts copies of a pod in this `state`, and observes one with this `outcome` of the kubelet's race."""
    names = [f"p-{number}" for number in range(COPIES)]
    for name in names:
        player.create(*containers, name=name, **{"metadata": IGNORES_TERM, **fields})
    for name in names:
        player.wait_for(state, name=name)
    with player.stress("eviction"):
        for name in names:
            player.wait_for(FINISHED, name=name)
    player.wait_for_taints(0, "evicted")
    player.pass_time(3)
    player.choose(names, outcome)
    for container in (*fields.get("initContainers", ()), *containers):
        probe(player, container["name"])
    player.status()
    player.events()


def meets_pressure(resource: str, player: Player) -> None:
    """New pods arrive at a node under pressure. All but `scheduled` name the node."""
    burstable = shell(resources={"requests": {"memory": "10Mi"}})
    arrivals: dict[str, tuple[dict[str, Any], dict[str, Any]]] = {
        "p": (shell(), {}),
        "tolerating": (shell(), {"tolerations": [{"operator": "Exists"}]}),
        "with-sysctl": (shell(), SYSCTL),
        "burstable": (burstable, {}),
        "guaranteed": (asks_for({"cpu": "50m", "memory": "20Mi"}), {}),
        "critical": (shell(), {"priorityClassName": "system-cluster-critical"}),
    }
    player.create(shell(), name="earlier")
    player.wait_for(RUNNING, name="earlier")
    finish_events = player.watch_node_events()
    with player.stress(resource):
        player.wait_for_taints(1, "pressure")
        player.node_status()
        player.create(burstable, name="scheduled")
        for name, (container, fields) in arrivals.items():
            player.create(container, name=name, nodeName=player.node, **fields)
        for name in arrivals:
            player.wait_for(f"{RUNNING}|{FINISHED}", name=name)
        for name in ("earlier", "scheduled", *arrivals):
            player.outcome(name)
        probe(player)
        player.events()
    player.wait_for_taints(0, "relief")
    player.node_status()
    player.wait_for(RUNNING, name="scheduled")
    player.outcome("p")
    finish_events()


def cannot_set_up(
    fault: str, reason: str, seconds: float, container: dict[str, Any], player: Player, **fields: Any
) -> None:
    """`seconds` after the first failure, the kubelet is between two attempts."""
    with player.stress(fault):
        player.create(container, **fields)
        player.repetitions(reason, seconds)
        player.wait_for("main=waiting", "waiting")
        probe(player)
        player.status()
        player.events()


def pulls_slowly(player: Player, **fields: Any) -> None:
    with player.stress("pull"):
        player.create(shell(image="127.0.0.1:5999/slow:1"), **fields)
        player.repetitions("Pulling", 5)
        player.wait_for("main=waiting", "pulling")
        probe(player)
        player.status()
        player.events()


def exceeds_limit(policy: str, state: str, player: Player) -> None:
    script = "sleep 2; exec dd if=/dev/zero of=/dev/null bs=64M"
    container = shell(script, resources={"limits": {"memory": "16Mi"}})
    player.create(container, restartPolicy=policy, metadata={"annotations": {"nodes.kvcluster/memory-usage": "64Mi"}})
    player.wait_for(state, "killed")
    player.status()
    player.events()


ABSENT_DIRECTORY = {"volumes": [{"name": "settings", "hostPath": {"path": "/absent", "type": "Directory"}}]}
INVALID_SYSCTL = {"securityContext": {"sysctls": [{"name": "net.ipv4.tcp_syncookies", "value": "x"}]}}
PORT = {"ports": [{"containerPort": 80, "hostPort": 8080}]}
NO_NODE = {"nodeSelector": {"no": "node"}}
_TERM = {"matchExpressions": [{"key": "no", "operator": "Exists"}]}
AFFINITY = {"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": {"nodeSelectorTerms": [_TERM]}}}
SYSCTL = {"securityContext": {"sysctls": [{"name": "net.core.somaxconn", "value": "1024"}]}}
TOO_MUCH = {"cpu": "1000", "memory": "1000Ti", "ephemeral-storage": "1000Ti"}

SCENARIOS: dict[str, Scenario] = {
    "unscheduled": partial(waits, shell(), "Unschedulable", **NO_NODE),
    "creating": partial(waits, shell(**MOUNT), "ContainerCreating", **ABSENT_VOLUME),
    "config-error": partial(waits, shell(**ABSENT_VARIABLES), "CreateContainerConfigError"),
    "pull-error": partial(waits, shell(image=MISSING_IMAGE), "ErrImagePull"),
    "pull-backoff": partial(waits, shell(image=MISSING_IMAGE), "ImagePullBackOff"),
    "never-pull": may_not_pull,
    "invalid-image": partial(waits, shell(image="Not:An:Image"), "InvalidImageName"),
    "initializing": initializes,
    "two-containers": has_two_containers,
    "restarted": restarts,
    "crash-loop": crashes_in_a_loop,
    "log-options": has_log_options,
    "old-lines": has_old_lines,
    "no-last-newline": has_no_last_newline,
    "commands": runs_commands,
    "exit": partial(ends, "echo start; sleep 8; echo end"),
    "crash": partial(ends, "echo start; sleep 8; echo end; exit 3"),
    "deadline": partial(
        ends,
        f"echo start; {FOREVER}; true",
        activeDeadlineSeconds=12,
        metadata={"annotations": {"nodes.kvcluster/terminate-after-seconds": "3600"}},
    ),
    "deadline-while-waiting": partial(never_runs, shell(**ABSENT_VARIABLES), activeDeadlineSeconds=3),
    "start-error": partial(never_runs, shell(command=["sleep 5"], **FALLBACK)),
    "init-fails": partial(never_runs, shell(), initContainers=[shell("echo broken; exit 1", "init", **FALLBACK)]),
    "deleted": is_deleted,
    "deleted-and-killed": partial(
        is_deleted_but_kept,
        shell(f"echo start; {FOREVER}; true", **FALLBACK),
        RUNNING,
        annotations={"nodes.kvcluster/terminate-after-seconds": "3600"},
    ),
    "deleted-and-exits": partial(
        is_deleted_but_kept,
        shell(f"echo early {TO_FILE}; trap 'exit 0' TERM; {FOREVER} & wait"),
        RUNNING,
        annotations={"nodes.kvcluster/terminate-exit-code": "0"},
    ),
    "deleted-while-creating": partial(is_deleted_but_kept, shell(**MOUNT), "ContainerCreating", **ABSENT_VOLUME),
    **{f"message-{name}": partial(leaves_messages, containers) for name, containers in MESSAGES.items()},
    "failed-mount": partial(cannot_set_up, "mount", "FailedMount", 23, shell(**MOUNT), **ABSENT_DIRECTORY),
    "failed-sandbox": partial(cannot_set_up, "sandbox", "FailedCreatePodSandBox", 17, shell(), **INVALID_SYSCTL),
    "limit-never": partial(exceeds_limit, "Never", FINISHED),
    "limit-on-failure": partial(exceeds_limit, "OnFailure", r"CrashLoopBackOff\+restarts:2"),
    "limit-always": partial(exceeds_limit, "Always", r"CrashLoopBackOff\+restarts:2"),
    "node-selector": partial(is_rejected, shell(), **NO_NODE),
    "node-affinity": partial(is_rejected, shell(), affinity=AFFINITY),
    "os-field": partial(is_rejected, shell(), os={"name": "windows"}),
    "os-label": partial(is_rejected, shell(), metadata={"labels": {"kubernetes.io/os": "windows"}}),
    "os-selector": partial(is_rejected, shell(), nodeSelector={"kubernetes.io/os": "windows"}),
    "sysctl": partial(is_rejected, shell(), **SYSCTL),
    "sysctl-and-selector": partial(is_rejected, shell(), **SYSCTL, **NO_NODE),
    "matching-selector": partial(
        is_admitted, shell(), nodeSelector={"kubernetes.io/os": "linux"}, os={"name": "linux"}
    ),
    "unknown-resource": partial(is_admitted, asks_for({"example.com/unknown": "1"})),
}
"""The scenarios that can share a node."""

EXCLUSIVE_SCENARIOS: dict[str, Scenario] = {
    **{f"out-of-{name}": partial(is_rejected, asks_for({name: amount})) for name, amount in TOO_MUCH.items()},
    "out-of-everything": partial(is_rejected, asks_for(dict(reversed(TOO_MUCH.items())))),
    "out-of-memory-and-storage": partial(is_rejected, asks_for({"ephemeral-storage": "1000Ti", "memory": "1000Ti"})),
    "out-of-used-cpu": partial(has_rival, asks_for({"cpu": "100m"}), asks_for({"cpu": "1000"})),
    "out-of-pods": finds_node_full,
    "out-of-extended-resource": lacks_extended_resource,
    "host-port": partial(has_rival, shell(**PORT), shell(**PORT)),
    "host-port-and-cpu": partial(has_rival, shell(**PORT), asks_for({"cpu": "1000"}, **PORT)),
    "host-port-and-selector": partial(has_rival, shell(**PORT), shell(**PORT), **NO_NODE),
    "cpu-and-selector": partial(is_rejected, asks_for({"cpu": "1000"}), **NO_NODE),
    "no-execute-taint": partial(meets_taint, "NoExecute", is_rejected_and_evicted),
    "tolerated-taint": partial(
        meets_taint, "NoExecute", partial(is_admitted, shell(), tolerations=[{"operator": "Exists"}])
    ),
    "no-schedule-taint": partial(meets_taint, "NoSchedule", partial(is_admitted, shell())),
    "evicted": partial(is_evicted, [shell(SERVES)], RUNNING, LOST),
    "evicted-with-others": partial(
        is_evicted,
        [shell(SERVES), shell("echo done", "short")],
        f"{RUNNING}.*short=terminated",
        f"sidecar=terminated:ContainerStatusUnknown.*{LOST}",
        initContainers=[shell("echo ready", "init"), shell(SERVES, "sidecar", restartPolicy="Always")],
    ),
    "evicted-and-exits": partial(
        is_evicted,
        [shell(f"echo start; trap 'exit 0' TERM; {FOREVER} & wait")],
        RUNNING,
        "^Succeeded",
        metadata={"annotations": {"nodes.kvcluster/terminate-exit-code": "0"}},
    ),
    "slow-pull-after-init": partial(pulls_slowly, initContainers=[shell("sleep 3", "init")]),
    "memory-pressure": partial(meets_pressure, "memory"),
    "pid-pressure": partial(meets_pressure, "pids"),
    "disk-pressure": partial(meets_pressure, "disk"),
}
"""The scenarios that change the node, or whose responses depend on its other pods."""
