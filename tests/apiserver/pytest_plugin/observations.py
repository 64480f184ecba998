"""Everything that a test can observe of its cluster. As a script, it prints that for the first cluster of a process."""

from __future__ import annotations

import asyncio
import json
import os
import re
import time
from pathlib import Path
from typing import Any

import yaml

from apiserver import LocalCluster
from apiserver.client import discover
from apiserver.objects.meta import parse_time
from tests.evidence.command_records import build_crd
from tests.helpers.builders import config_map, deployment

ARGUMENTS: dict[str, Any] = {"seed": 2, "authorization": "RBAC", "apply": [build_crd(), config_map("settings")]}
"""With this seed, the node's first heartbeat comes long after the two seconds that the start skips. An earlier heartbeat would
start the node controller, and a restore would then restart that controller, which reports RegisteredNode once more."""
TOKENS = "/api/v1/namespaces/default/serviceaccounts/default/token"
REVIEWS = "/apis/authentication.k8s.io/v1/tokenreviews"
TIMESTAMP = r"\d{4}-\d\d-\d\dT[\d:.]+Z"
MASKS = (
    r'"resourceVersion": "\d+"',  # they never go back in a session
    r"-----BEGIN CERTIFICATE-----[^-]+",
    r"LS0tLS1CRUdJT[\w+/=]+",  # PEM in base64
    r'[^"]+/kubelet\.sock',
)
"""What differs between any two clusters."""


def observe(kube: LocalCluster, earlier_tokens: list[str]) -> dict[str, Any]:
    """Returns the observations, which are equal for all new clusters. It adds a token of this cluster to the list."""
    before_s, now_s, after_s = time.time(), kube.now_s(), time.time()
    observed = {
        "clock is the system's": before_s - 1 <= now_s <= after_s + 1,
        "requests": [request.path for request in kube.requests],
        "history": str(kube.history()),
        "files": _read_files(kube),
        **asyncio.run(_read_over_http(kube, earlier_tokens)),
        "commands find the CRD": kube.list("sites") == [],
        "workload": _run_workload(kube),
        "new UID": kube.list("pods")[0]["metadata"]["uid"],
    }
    encoded = re.sub(TIMESTAMP, _mask_time, json.dumps(observed))
    encoded = re.sub(rf"\b{kube.url.rpartition(':')[2]}\b", "0", encoded)
    encoded = re.sub(MASKS[0], '"resourceVersion": ""', encoded)
    return json.loads(re.sub("|".join(MASKS[1:]), "", encoded))


def _mask_time(match: re.Match[str]) -> str:
    return "past" if parse_time(match[0]) <= time.time() + 1 else "future"


def _read_files(kube: LocalCluster) -> dict[str, Any]:
    with kube.env() as kubeconfig:
        caches = [*Path(os.environ["KUBECACHEDIR"]).glob("*"), *Path.home().glob(".kube/cache/discovery/*")]
    names = sorted(path.name for path in (*kubeconfig.parent.iterdir(), *caches))
    return {"names": names, "kubeconfig": yaml.safe_load(kubeconfig.read_text())}


async def _read_over_http(kube: LocalCluster, earlier_tokens: list[str]) -> dict[str, Any]:
    async with kube.client(user_agent="operator") as client:
        resources = sorted(
            {resource.name for resource in (await discover(client)).resources if "list" in resource.verbs}
        )
        objects = {
            "/".join(name): (await client.list_all(name))[0] for name in resources if name.group != "metrics.k8s.io"
        }
        for event in (*objects["/v1/events"], *objects["events.k8s.io/v1/events"]):
            del event["metadata"]["name"], event["metadata"]["uid"]  # they are derived from the time
        reviews = [
            await client.raw(REVIEWS, method="POST", body={"spec": {"token": token}}) for token in earlier_tokens
        ]
        earlier_tokens.append((await client.raw(TOKENS, method="POST", body={"spec": {}}))["status"]["token"])
        return {
            **objects,
            "discovery": [await client.raw(path) for path in ("/apis", "/openapi/v3")],
            "valid tokens": [review for review in reviews if review["status"].get("authenticated")],
            "stopped components": (await client.raw("/kvcluster/members"))["stopped"],
        }


def _run_workload(kube: LocalCluster) -> list[object]:
    """Shows the faults, the pod rules, the state of the node, and the position of the seeded names and addresses."""
    kube.apply(deployment(replicas=1))
    kube.wait("deployment/web", "Available")
    (pod,) = kube.list("pods")
    log = re.sub(r"\d", "0", kube.logs(f"pod/{pod['metadata']['name']}"))
    return [pod["metadata"]["name"], pod["status"]["podIP"], log]


if __name__ == "__main__":
    with LocalCluster(**ARGUMENTS) as first:
        print(json.dumps(observe(first, [])))
