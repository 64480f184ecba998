"""Builds the workloads for the tests of skipping."""

from __future__ import annotations

from apiserver.client import Object


def build(api_version: str, kind: str, name: str, **spec: object) -> Object:
    return {"apiVersion": api_version, "kind": kind, "metadata": {"name": name}, "spec": spec}


def build_template(name: str, command: str, cpu: str = "100m", **spec: object) -> Object:
    resources = {"requests": {"cpu": cpu}} if cpu else {}
    container = {"name": "main", "image": "busybox", "command": ["sh", "-c", command], "resources": resources}
    return {"metadata": {"labels": {"app": name}}, "spec": {"containers": [container], **spec}}
