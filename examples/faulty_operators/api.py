"""A minimal Kubernetes client for the namespace "default". It never retries.

An exploration starts its operator once or twice for each run. This client loads faster than a complete one.
"""

from __future__ import annotations

import json
import os
import ssl
from base64 import b64decode
from collections.abc import Iterator
from contextlib import closing, contextmanager
from http.client import HTTPResponse, HTTPSConnection
from tempfile import NamedTemporaryFile
from typing import Any

import yaml

Object = dict[str, Any]

PREFIXES = {"sites": "/apis/example.com/v1", "deployments": "/apis/apps/v1"}
"""Where the resources outside of the core group are served."""


class ApiError(Exception):
    """The API server has responded with an error. `code` is the HTTP status."""

    def __init__(self, status: Object) -> None:
        super().__init__(f"{status['code']} {status['message']}")
        self.code = status["code"]


@contextmanager
def ignoring(*codes: int) -> Iterator[None]:
    """Suppresses an ApiError with one of these HTTP statuses."""
    try:
        yield
    except ApiError as error:
        if error.code not in codes:
            raise


class Api:
    """Sends requests to the server in $KUBECONFIG, over HTTPS and with a client certificate."""

    def __init__(self) -> None:
        with open(os.environ["KUBECONFIG"]) as file:
            config = yaml.safe_load(file)
        cluster, user = config["clusters"][0]["cluster"], config["users"][0]["user"]
        self._host = cluster["server"].removeprefix("https://")
        self._tls = ssl.create_default_context(cadata=b64decode(cluster["certificate-authority-data"]).decode())
        with NamedTemporaryFile(buffering=0) as pem:  # ssl loads a key only from a file
            pem.write(b64decode(user["client-certificate-data"]) + b64decode(user["client-key-data"]))
            self._tls.load_cert_chain(pem.name)

    def get(self, resource: str, name: str) -> Object | None:
        """Returns the current state of an object, or None if it does not exist."""
        with ignoring(404):
            return self._call("GET", f"{resource}/{name}")
        return None

    def list(self, resource: str) -> tuple[list[Object], str]:
        """Returns the objects and their resourceVersion. Like client-go's informers, it accepts a state of any age."""
        result = self._call("GET", f"{resource}?resourceVersion=0")
        return result["items"], result["metadata"]["resourceVersion"]

    def watch(self, resource: str, version: str) -> Iterator[tuple[str, Object]]:
        """Yields the type and the object of each event after a resourceVersion, until the watch closes or expires."""
        with ignoring(410), self._open("GET", f"{resource}?watch=true&resourceVersion={version}") as response:
            for event in map(json.loads, response):
                if event["type"] == "ERROR":
                    raise ApiError(event["object"])
                yield event["type"], event["object"]

    def create(self, resource: str, obj: Object) -> Object:
        """Creates an object, and returns it as stored."""
        return self._call("POST", resource, obj)

    def ensure(self, resource: str, obj: Object) -> Object:
        """Creates an object unless one with its name exists, and returns the stored one."""
        return self.get(resource, obj["metadata"]["name"]) or self.create(resource, obj)

    def update(self, resource: str, obj: Object) -> Object:
        """Replaces an object. It fails with 409 if the object has changed since it was read."""
        return self._call("PUT", f"{resource}/{obj['metadata']['name']}", obj)

    def delete(self, resource: str, name: str, **preconditions: str) -> None:
        """Deletes an object. It fails with 409 if a precondition, such as `uid`, does not hold."""
        self._call("DELETE", f"{resource}/{name}", {"preconditions": preconditions})

    def set_phase(self, site: Object, phase: str) -> None:
        """Writes the status of a Site, unless it is up to date."""
        status = {"phase": phase, "observedGeneration": site["metadata"]["generation"]}
        if site.get("status") != status:
            self._call("PATCH", f"sites/{site['metadata']['name']}/status", {"status": status})

    def _call(self, method: str, path: str, body: Object | None = None) -> Object:
        with self._open(method, path, body) as response:
            return json.load(response)

    @contextmanager
    def _open(self, method: str, path: str, body: Object | None = None) -> Iterator[HTTPResponse]:
        prefix = next((prefix for resource, prefix in PREFIXES.items() if path.startswith(resource)), "/api/v1")
        media_type = "application/merge-patch+json" if method == "PATCH" else "application/json"
        headers = {"Content-Type": media_type}
        with closing(HTTPSConnection(self._host, context=self._tls)) as connection:
            connection.request(method, f"{prefix}/namespaces/default/{path}", body and json.dumps(body), headers)
            response = connection.getresponse()
            if response.status >= 400:
                # Not every error is a Status: the rate limiter sends its 429 as plain text.
                text = response.read().decode()
                is_status = response.headers.get_content_type() == "application/json"
                raise ApiError(json.loads(text) if is_status else {"code": response.status, "message": text.strip()})
            yield response
