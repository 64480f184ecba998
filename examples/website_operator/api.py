"""A minimal Kubernetes client. It never retries."""

from __future__ import annotations

import json
import os
import ssl
from base64 import b64decode
from collections.abc import Iterator
from contextlib import closing, contextmanager
from http.client import HTTPException, HTTPResponse, HTTPSConnection
from pathlib import Path
from typing import Any

Object = dict[str, Any]

SERVICE_ACCOUNT = Path("/var/run/secrets/kubernetes.io/serviceaccount")
GROUPS = {"websites": "example.com", "deployments": "apps", "leases": "coordination.k8s.io"}


class ApiError(Exception):
    """The API server has responded with an error. `code` is the HTTP status."""

    def __init__(self, status: Object) -> None:
        super().__init__(f"{status['code']} {status['message']}")
        self.code = status["code"]


ERRORS = (ApiError, HTTPException, OSError)
"""What a request can raise."""


class Api:
    """Sends requests as the pod's ServiceAccount. Outside a pod, it uses the token in $KUBECONFIG."""

    def __init__(self) -> None:
        if "KUBERNETES_SERVICE_HOST" in os.environ and SERVICE_ACCOUNT.exists():
            self._host = f"{os.environ['KUBERNETES_SERVICE_HOST']}:{os.environ['KUBERNETES_SERVICE_PORT']}"
            self._token, ca = ((SERVICE_ACCOUNT / name).read_text() for name in ("token", "ca.crt"))
        else:
            import yaml  # noqa: PLC0415 - not needed in a pod

            config = yaml.safe_load(Path(os.environ["KUBECONFIG"]).read_text())
            cluster, self._token = config["clusters"][0]["cluster"], config["users"][0]["user"]["token"]
            self._host = cluster["server"].removeprefix("https://")
            ca = b64decode(cluster["certificate-authority-data"]).decode()
        self._tls = ssl.create_default_context(cadata=ca)

    def get(self, resource: str, namespace: str, name: str) -> Object | None:
        """Returns the current state of an object, or None if it does not exist."""
        try:
            return self._call("GET", _path(resource, namespace, name))
        except ApiError as error:
            if error.code != 404:
                raise
        return None

    def list_and_watch(self, resource: str, selector: str) -> Iterator[list[Object]]:
        """Yields the objects of all namespaces, and then each that changes, until the watch closes or expires."""
        path = f"{_path(resource)}?labelSelector={selector}"
        result = self._call("GET", path)
        yield result["items"]
        with self._open(
            "GET", f"{path}&watch=true&resourceVersion={result['metadata']['resourceVersion']}"
        ) as response:
            for event in map(json.loads, response):
                if event["type"] == "ERROR":
                    raise ApiError(event["object"])
                yield [event["object"]]

    def create(self, resource: str, obj: Object) -> Object:
        return self._call("POST", _path(resource, obj["metadata"]["namespace"]), obj)

    def update(self, resource: str, obj: Object) -> Object:
        """Replaces an object. It fails with 409 if the object has changed since it was read."""
        return self._call("PUT", _path(resource, obj["metadata"]["namespace"], obj["metadata"]["name"]), obj)

    def apply(self, resource: str, obj: Object) -> Object:
        """Creates or updates an object with server-side apply, which also removes the fields that `obj` has lost."""
        path = _path(resource, obj["metadata"]["namespace"], obj["metadata"]["name"])
        return self._call("PATCH", f"{path}?fieldManager=websites&force=true", obj, "apply-patch+yaml")

    def patch_status(self, resource: str, namespace: str, name: str, status: Object) -> None:
        self._call("PATCH", f"{_path(resource, namespace, name)}/status", {"status": status}, "merge-patch+json")

    def _call(self, method: str, path: str, body: Object | None = None, subtype: str = "json") -> Object:
        with self._open(method, path, body, subtype) as response:
            return json.load(response)

    @contextmanager
    def _open(
        self, method: str, path: str, body: Object | None = None, subtype: str = "json"
    ) -> Iterator[HTTPResponse]:
        headers = {"Authorization": f"Bearer {self._token}", "Content-Type": f"application/{subtype}"}
        with closing(HTTPSConnection(self._host, context=self._tls)) as connection:
            connection.request(method, path, None if body is None else json.dumps(body), headers)
            response = connection.getresponse()
            if response.status >= 400:
                # Not every error is a Status: the rate limiter sends its 429 as plain text.
                text = response.read().decode()
                is_status = response.headers.get_content_type() == "application/json"
                raise ApiError(json.loads(text) if is_status else {"code": response.status, "message": text.strip()})
            yield response


def _path(resource: str, namespace: str = "", name: str = "") -> str:
    prefix = f"/apis/{GROUPS[resource]}/v1" if resource in GROUPS else "/api/v1"
    return "/".join(filter(None, (prefix, namespace and f"namespaces/{namespace}", resource, name)))
