"""What a Website is: a ConfigMap with its pages, a Secret with a password, a Deployment and a Service.

The variable BUG plants one bug. Each is named after the property that it violates.
"""

from __future__ import annotations

import json
import os
import time
from hashlib import sha256
from secrets import token_hex

from api import Api, Object
from controller import LABEL
from leader_election import IDENTITY

BUG = os.environ.get("BUG", "")
DEPENDENTS = ("configmaps", "secrets", "deployments", "services")


def default(website: Object) -> list[Object]:
    """The mutating webhook. Returns a JSON Patch."""
    return [] if "replicas" in website["spec"] else [{"op": "add", "path": "/spec/replicas", "value": 1}]


def validate(website: Object) -> list[Object]:
    """The validating webhook. Raises ValueError to deny the request."""
    if website["spec"]["image"].endswith(":latest"):
        raise ValueError("spec.image must have a fixed tag")
    return []


def reconcile(api: Api, website: Object) -> None:
    """Makes the dependents match the Website, and reports their state."""
    namespace, name = website["metadata"]["namespace"], website["metadata"]["name"]
    spec, status, generation = website["spec"], website.get("status", {}), website["metadata"]["generation"]

    # The password is generated once. Nobody can edit it, and if it is deleted, the pods get a new one.
    secret = api.get("secrets", namespace, name) or api.create(
        "secrets", build(website, "v1", "Secret", immutable=True, stringData={"PASSWORD": token_hex()})
    )

    pages = build(website, "v1", "ConfigMap", data=spec.get("pages", {}))
    if BUG == "independence":  # All Websites of a namespace share one ConfigMap.
        pages["metadata"]["name"] = "pages"
    api.apply("configmaps", pages)

    service = build(website, "v1", "Service", spec={"selector": {LABEL: name}, "ports": [{"port": 80}]})
    if BUG == "cleanup":  # Without an owner, the garbage collector leaves the Service alone.
        del service["metadata"]["ownerReferences"]
    if BUG != "drift" or status.get("observedGeneration") != generation:  # The bug saves a request, or so it seems.
        api.apply("services", service)

    image = spec["image"]
    if BUG == "path-independence":  # The first image stays for ever.
        image = status.get("image", image)
    template = build_pod_template(website, image, pages, secret)
    if BUG == "restart":  # Each new process of the operator replaces all pods.
        template["metadata"]["annotations"]["example.com/written-by"] = IDENTITY
    deployment = api.get("deployments", namespace, name)
    if BUG != "recovery" or deployment is None or is_rolled_out(deployment):  # The bug awaits a rollout that is stuck.
        desired = {"replicas": spec["replicas"], "selector": {"matchLabels": {LABEL: name}}, "template": template}
        deployment = api.apply("deployments", build(website, "apps/v1", "Deployment", spec=desired))

    phase = "Ready" if is_rolled_out(deployment) else "Progressing"
    new_status = {"observedGeneration": generation, "image": image, "phase": phase}
    if BUG == "convergence":  # Each write of the status causes the next reconcile.
        new_status["reconciledAt"] = time.time()
    if new_status != status:
        api.patch_status("websites", namespace, name, new_status)


def build(website: Object, api_version: str, kind: str, **fields: object) -> Object:
    """Returns a dependent with the name of its Website, which owns it."""
    namespace, name, uid = (website["metadata"][key] for key in ("namespace", "name", "uid"))
    owner = {"apiVersion": website["apiVersion"], "kind": "Website", "name": name, "uid": uid, "controller": True}
    metadata = {"namespace": namespace, "name": name, "labels": {LABEL: name}, "ownerReferences": [owner]}
    return {"apiVersion": api_version, "kind": kind, "metadata": metadata, **fields}


def build_pod_template(website: Object, image: str, pages: Object, secret: Object) -> Object:
    """Returns the web server. A checksum replaces the pods when their password changes; they follow their pages."""
    spec, name = website["spec"], website["metadata"]["name"]
    container = {
        "name": "web",
        "image": image,
        "resources": spec.get("resources", {}),
        "envFrom": [{"secretRef": {"name": name}}],
        "volumeMounts": [{"name": "pages", "mountPath": "/usr/share/nginx/html"}],
    }
    checksum = sha256(json.dumps(secret["data"]).encode()).hexdigest()
    return {
        "metadata": {
            "labels": spec.get("podLabels", {}) | {LABEL: name},
            "annotations": {"example.com/password": checksum},
        },
        "spec": {
            "containers": [container],
            "volumes": [{"name": "pages", "configMap": {"name": pages["metadata"]["name"]}}],
        },
    }


def is_rolled_out(deployment: Object) -> bool:
    status = deployment.get("status", {})
    counts = {status.get(key, 0) for key in ("replicas", "updatedReplicas", "availableReplicas")}
    is_current = status.get("observedGeneration") == deployment["metadata"]["generation"]
    return is_current and counts == {deployment["spec"]["replicas"]}
