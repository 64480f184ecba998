"""A kopf operator for test_kopf_integration.py: it creates a config map for every shirt and sets the shirt's status."""

from __future__ import annotations

import kopf
import pykube


@kopf.on.startup()
def configure(settings, **_):
    settings.posting.level = 20
    settings.peering.standalone = True


@kopf.on.create("stable.example.com", "v1", "shirts")
def created(spec, name, namespace, patch, **_):
    body = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": f"{name}-label", "namespace": namespace}}
    body["data"] = {"color": spec["color"]}
    kopf.adopt(body)
    api = pykube.HTTPClient(pykube.KubeConfig.from_env())
    pykube.ConfigMap(api, body).create()
    patch.status["worn"] = 1


@kopf.on.update("stable.example.com", "v1", "shirts", field="spec.size")
def resized(new, name, namespace, **_):
    api = pykube.HTTPClient(pykube.KubeConfig.from_env())
    pykube.ConfigMap.objects(api, namespace=namespace).get_by_name(f"{name}-label").patch({"data": {"size": new}})


@kopf.on.delete("stable.example.com", "v1", "shirts")
def deleted(**_):
    """Does nothing, but because it exists, kopf adds a finalizer to every shirt."""
