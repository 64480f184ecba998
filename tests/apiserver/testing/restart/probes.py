"""The requests that a starting API server is asked, by the recorder and by the test that compares with the recording."""

import http.client
import json
import ssl
from pathlib import Path
from typing import Any, NamedTuple

RECORDING = Path(__file__).parent / "testdata" / "start.json"
TIMEOUT_S = 60
SECRETS = "/api/v1/namespaces/default/secrets"
SITES = "/apis/example.com/v1/namespaces/default/sites"
AGGREGATED = "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList"
RBAC = "rbac.authorization.k8s.io/v1"

OBJECTS = {
    "/apis/apiextensions.k8s.io/v1/customresourcedefinitions": {
        "apiVersion": "apiextensions.k8s.io/v1",
        "kind": "CustomResourceDefinition",
        "metadata": {"name": "sites.example.com"},
        "spec": {
            "group": "example.com",
            "scope": "Namespaced",
            "names": {"plural": "sites", "kind": "Site"},
            "versions": [
                {"name": "v1", "served": True, "storage": True, "schema": {"openAPIV3Schema": {"type": "object"}}}
            ],
        },
    },
    "/api/v1/namespaces/default/serviceaccounts": {
        "apiVersion": "v1",
        "kind": "ServiceAccount",
        "metadata": {"name": "operator"},
    },
    f"/apis/{RBAC}/clusterrolebindings": {
        "apiVersion": RBAC,
        "kind": "ClusterRoleBinding",
        "metadata": {"name": "operator"},
        "roleRef": {"kind": "ClusterRole", "name": "cluster-admin"},
        "subjects": [{"kind": "ServiceAccount", "namespace": "default", "name": "operator"}],
    },
    SECRETS: {"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "login"}},
}
"""What exists before the restart, by the path of its collection."""


class Probe(NamedTuple):
    """A GET request. `user` is "admin", or "operator" for the ServiceAccount."""

    user: str
    path: str
    accept: str = "application/json"


PROBES = {
    "operator gets a Secret": Probe("operator", f"{SECRETS}/login"),
    "operator lists Sites": Probe("operator", SITES),
    "operator reads discovery": Probe("operator", "/api"),
    "admin gets a Secret": Probe("admin", f"{SECRETS}/login"),
    "admin lists Secrets": Probe("admin", SECRETS),
    "admin resumes a watch": Probe("admin", f"{SECRETS}?watch=1&resourceVersion=1"),
    "admin lists Sites": Probe("admin", SITES),
    "admin lists an unknown resource": Probe("admin", "/apis/unknown.org/v1/things"),
    "admin reads discovery": Probe("admin", "/apis"),
    "admin reads aggregated discovery": Probe("admin", "/apis", AGGREGATED),
    "admin reads the group": Probe("admin", "/apis/example.com"),
    "admin reads the group version": Probe("admin", "/apis/example.com/v1"),
    "admin reads readyz": Probe("admin", "/readyz"),
    "admin reads livez": Probe("admin", "/livez"),
}


def connect(port: int) -> http.client.HTTPSConnection:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False
    context.verify_mode = ssl.CERT_NONE
    return http.client.HTTPSConnection("127.0.0.1", port, timeout=TIMEOUT_S, context=context)


def send_probe(connection: http.client.HTTPConnection, probe: Probe, token: str) -> dict[str, Any]:
    """Returns the parts of the response that are the same in each run."""
    connection.request("GET", probe.path, headers={"Authorization": f"Bearer {token}", "Accept": probe.accept})
    response = connection.getresponse()
    body = response.read().decode()
    outcome: dict[str, Any] = {"status": response.status}
    if "Retry-After" in response.headers:
        outcome["retry_after"] = response.headers["Retry-After"]
    if probe.path in ("/readyz", "/livez"):
        return outcome
    if response.status != 200:
        outcome["body"] = json.loads(body) if body.startswith("{") else body
    elif probe.path == "/apis":
        outcome["has_custom_group"] = "example.com" in body
    elif "watch=1" in probe.path:
        outcome["error_event"] = json.loads(body)["object"]["code"]
    return outcome
