"""Builds the objects that the operators create for a Site."""

from __future__ import annotations

from api import Object


def build_pod(site: Object, **metadata: str) -> Object:
    """Returns the web server of a Site. `metadata` has its `name` or `generateName`."""
    return {
        "metadata": {**metadata, "labels": {"site": site["metadata"]["name"]}},
        "spec": {"containers": [{"name": "web", "image": site["spec"]["image"]}]},
    }


def build_service(name: str) -> Object:
    """Returns the Service in front of a Site's pods."""
    return {"metadata": {"name": name}, "spec": {"selector": {"site": name}, "ports": [{"port": 80}]}}


def build_secret(name: str, password: str) -> Object:
    """Returns a Secret with a password."""
    return {"metadata": {"name": name}, "stringData": {"password": password}}


def build_config(site: Object) -> Object:
    """Returns the ConfigMap with the settings of a Site."""
    name = site["metadata"]["name"]
    return {"metadata": {"name": name}, "data": {"host": f"{name}.example.com"}}
