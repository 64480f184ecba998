"""What to write instead of the names that new users guess, for `kube` and its handles."""

from __future__ import annotations

CLUSTER_GUESSES = {
    "exists has": '`get("pod/web")` returns None for a missing object',
    "pod": '`get("pod/web")` returns the object, and `pods(name="web")` returns a handle for rules such as `crash_loop()`',
    "nodes": '`list("nodes")` returns the objects, and `node("node-0")` returns a handle',
    "kill drain cordon uncordon taint reboot": 'a node has a handle, such as `node("node-0").fail()`; for a pod, use `delete`',
    "create_namespace": 'use `create({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "shop"}})`',
    "time clock": "`now_s()` returns the time, and `advance` moves it",
    "sleep tick": '`advance` moves a clock with time="manual", and `wait` waits for an object',
    "describe": "`get` returns an object, `events` its Events, and `why` explains why it is not ready",
    "update replace edit": "use `apply` or `patch`",
    "kubectl run": "run kubectl as a subprocess; the fixture sets KUBECONFIG, and `env()` does that elsewhere",
    "api_client api core_v1 apps_v1": "a client library finds the cluster by itself, as with `config.load_kube_config()`",
    "watch": "`wait` waits for an object, and `client()` returns an asyncio client that can watch",
    "host port endpoint": "`url` is the address of the API server",
}
PODS_GUESSES = {
    "list get count items": 'this handle makes rules; `kube.list("pods", label_selector=…)` returns the objects',
    "delete kill restart": 'use `kube.delete("pods", label_selector=…)`, or a rule such as `fail()` or `crash_loop()`',
}
NODE_GUESSES = {
    "kill stop crash pause": "`fail()` stops the node, and `reboot()` restarts it",
    "start resume restart": "`recover()` undoes `fail()`, and `reboot()` restarts the node",
    "delete": "use `remove()`",
}
