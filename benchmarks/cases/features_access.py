"""The rows of features_apiserver.py about authentication, authorization and admission."""

from __future__ import annotations

import json
import ssl
import threading
import time
from base64 import b64encode
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager
from functools import partial
from http.client import HTTPSConnection
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any
from urllib.parse import urlsplit

from apiserver.client import Kubeconfig, Object
from benchmarks.cases.tail import PODS_PATH, TIMEOUT_S, build_pod
from benchmarks.operations import Connection, Timer
from benchmarks.servers import memory_dir
from kvcluster.support.security.pki import issue_serving, make_ca, write_pair

ACCOUNT_PATH = "/api/v1/namespaces/default/serviceaccounts/default"
CONFIG_MAPS_PATH = "/api/v1/namespaces/default/configmaps"
RBAC, ADMISSION = "/apis/rbac.authorization.k8s.io/v1", "/apis/admissionregistration.k8s.io/v1"
BINDINGS, POLICIES, KEYS = 300, 20, 2000
RULE = {"apiGroups": [""], "apiVersions": ["v1"], "operations": ["CREATE"], "resources": ["pods", "configmaps"]}
CHECKS = (
    "object.metadata.name != 'denied'",
    "!has(object.spec) || object.spec.containers.all(c, c.image.startsWith('example.com/') && has(c.resources.requests))",
    "!has(object.data) || object.data.all(key, key.startsWith('key-'))",
)
PATCH = b64encode(b'[{"op": "add", "path": "/metadata/labels/webhook", "value": "admitted"}]').decode()
NOUNS = ("a pod", "a ConfigMap with 2,000 keys")
LABEL = "object.metadata.name == 'denied' ? string(1 / 0) : 'admitted'"
"""The value that a mutating policy gives a label. For the name "denied", it fails, and so the policy denies the request."""
MUTATIONS = {
    "a mutating policy with an apply configuration": {
        "patchType": "ApplyConfiguration",
        "applyConfiguration": {"expression": f"Object{{metadata: Object.metadata{{labels: {{'webhook': {LABEL}}}}}}}"},
    },
    "a mutating policy with a JSON patch": {
        "patchType": "JSONPatch",
        "jsonPatch": {"expression": f"[JSONPatch{{op: 'add', path: '/metadata/labels/webhook', value: {LABEL}}}]"},
    },
}
MUTATING_POLICY_FLAGS = (
    "--feature-gates=MutatingAdmissionPolicy=true",
    "--runtime-config=admissionregistration.k8s.io/v1beta1=true",
)
"""The case uses the beta API of mutating policies, because Kubernetes 1.34 to 1.37 all serve it with these flags."""
PLUGINS = ("a validating webhook", "a mutating webhook", "a validating policy", "20 validating policies", *MUTATIONS)
ACCESS_TITLES = [
    "a get with a ServiceAccount's token",
    "a get with a token that is new to the server",
    "a get with a token, among 300 RoleBindings of its group",
    "create a Role and its RoleBinding, up to 300",
    *(f"a dry run of creating {noun}, with {plugin}" for plugin in PLUGINS for noun in NOUNS),
]


class Webhook(BaseHTTPRequestHandler):
    """Denies only objects with the name "denied". At /mutating, it also adds a label."""

    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def do_POST(self) -> None:
        review = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        request = review.pop("request")
        response = {"uid": request["uid"], "allowed": request["name"] != "denied"}
        if self.path.startswith("/mutating"):
            response |= {"patchType": "JSONPatch", "patch": PATCH}
        body = json.dumps({**review, "response": response}).encode()
        self.send_response(200)
        self.send_header("Content-Type", "application/json")
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_: Any) -> None:
        """Logs nothing."""


@contextmanager
def serve_webhook() -> Iterator[tuple[str, str]]:
    """Yields the URL of a `Webhook`, and its `caBundle`."""
    authority, context = make_ca(), ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    with memory_dir() as directory, ThreadingHTTPServer(("127.0.0.1", 0), Webhook) as server:
        write_pair(directory, "webhook", issue_serving(authority, ["127.0.0.1"]))
        context.load_cert_chain(directory / "webhook.crt", directory / "webhook.key")
        server.socket = context.wrap_socket(server.socket, server_side=True)
        threading.Thread(target=server.serve_forever).start()
        try:
            yield f"https://127.0.0.1:{server.server_port}", b64encode(authority.certificate).decode()
        finally:
            server.shutdown()


def wait_for_outcome(connection: Connection, request: Callable[[], bytes], *, is_allowed: bool) -> None:
    """Repeats a request until the server has noticed a change of its configuration."""
    deadline = time.monotonic() + TIMEOUT_S
    while time.monotonic() < deadline:
        try:
            request()
            if is_allowed:
                return
        except RuntimeError:
            connection.close()  # the response has not been read to its end
            if not is_allowed:
                return
        time.sleep(0.05)
    raise RuntimeError("a change of the configuration had no effect")


def measure_tokens(admin: Connection, anonymous: Connection, timer: Timer) -> None:
    def get(token: str) -> bytes:
        return anonymous.send("GET", ACCOUNT_PATH, headers={"Authorization": f"Bearer {token}"})

    def bind(name: str, resource: str) -> bytes:
        rule = {"apiGroups": [""], "resources": [resource], "verbs": ["get"]}
        admin.send("POST", f"{RBAC}/namespaces/default/roles", {"metadata": {"name": name}, "rules": [rule]})
        binding = {
            "roleRef": {"kind": "Role", "name": name},
            "subjects": [{"kind": "Group", "name": "system:serviceaccounts"}],
        }
        return admin.send("POST", f"{RBAC}/namespaces/default/rolebindings", {"metadata": {"name": name}, **binding})

    responses = [admin.send("POST", f"{ACCOUNT_PATH}/token", {"spec": {}}) for _ in range(1 + timer.scale(100))]
    token, *new_tokens = (json.loads(response)["status"]["token"] for response in responses)
    bind("reader", "serviceaccounts")
    wait_for_outcome(anonymous, lambda: get(token), is_allowed=True)
    timer.run(ACCESS_TITLES[0], 300, lambda _: get(token), b'"uid"')
    timer.run(ACCESS_TITLES[1], 100, lambda number: get(new_tokens[number]), b'"uid"')
    timer.run(ACCESS_TITLES[3], BINDINGS, lambda number: bind(f"other-{number}", f"things{number}"), b'"uid"')
    timer.run(ACCESS_TITLES[2], 300, lambda _: get(token), b'"uid"')


def build_plugins(url: str, bundle: str) -> Iterator[list[tuple[str, Object]]]:
    """Yields the resources and objects that configure each of `PLUGINS`."""
    for kind in ("validating", "mutating"):
        webhook: Object = {"name": "bench.example.com", "clientConfig": {"url": f"{url}/{kind}", "caBundle": bundle}}
        webhook |= {"rules": [RULE], "sideEffects": "None", "admissionReviewVersions": ["v1"]}
        yield [(f"{kind}webhookconfigurations", {"metadata": {"name": "bench"}, "webhooks": [webhook]})]
    for count in (1, POLICIES):
        objects = []
        for number in range(count):
            metadata = {"name": f"bench-{number}"}
            action = "Deny" if number == count - 1 else "Warn"  # so a denial shows that all policies are in effect
            validations = [{"expression": f"{check} || object.metadata.name == 'exempt-{number}'"} for check in CHECKS]
            policy = {"matchConstraints": {"resourceRules": [RULE]}, "validations": validations}
            binding = {"policyName": metadata["name"], "validationActions": [action]}
            objects.append(("validatingadmissionpolicies", {"metadata": metadata, "spec": policy}))
            objects.append(("validatingadmissionpolicybindings", {"metadata": metadata, "spec": binding}))
        yield objects
    for mutation in MUTATIONS.values():
        metadata = {"name": "bench"}
        policy = {"matchConstraints": {"resourceRules": [RULE]}, "reinvocationPolicy": "Never", "mutations": [mutation]}
        yield [
            ("mutatingadmissionpolicies", {"metadata": metadata, "spec": policy}),
            ("mutatingadmissionpolicybindings", {"metadata": metadata, "spec": {"policyName": "bench"}}),
        ]


def measure_admission(admin: Connection, timer: Timer, url: str, bundle: str) -> None:
    def create(path: str, obj: Object, _: int = 0) -> bytes:
        return admin.send("POST", f"{path}?dryRun=All", obj)

    def create_denied() -> bytes:
        return create(CONFIG_MAPS_PATH, {"metadata": {"name": "denied", "labels": {"app": "bench"}}})

    data = {f"key-{number}": f"value {number}" for number in range(KEYS)}
    config_map = {"metadata": {"name": "admitted", "labels": {"app": "bench"}}, "data": data}
    requests = ((PODS_PATH, json.loads(build_pod("admitted")), 30), (CONFIG_MAPS_PATH, config_map, 3))
    for plugin, objects in zip(PLUGINS, build_plugins(url, bundle), strict=True):
        group = f"{ADMISSION}beta1" if plugin in MUTATIONS else ADMISSION
        for resource, obj in objects:
            admin.send("POST", f"{group}/{resource}", obj)
        wait_for_outcome(admin, create_denied, is_allowed=False)
        for noun, (path, obj, repeats) in zip(NOUNS, requests, strict=True):
            create(path, obj)
            title = f"a dry run of creating {noun}, with {plugin}"
            expect = b'"webhook":"admitted"' if "mutating" in plugin else b'"uid"'
            timer.run(title, repeats, partial(create, path, obj), expect)
        for resource, obj in objects:
            admin.send("DELETE", f"{group}/{resource}/{obj['metadata']['name']}")
        wait_for_outcome(admin, create_denied, is_allowed=True)


def measure_access(admin: Connection, timer: Timer, kubeconfig: Kubeconfig) -> None:
    """Measures all rows. The ServiceAccount "default" must exist."""
    context = ssl.create_default_context(cadata=kubeconfig.authority.decode())  # without a client certificate
    https = HTTPSConnection(urlsplit(kubeconfig.server).netloc, timeout=TIMEOUT_S, context=context)
    with closing(Connection(https)) as anonymous:
        measure_tokens(admin, anonymous, timer)
    with serve_webhook() as (url, bundle):
        measure_admission(admin, timer, url, bundle)
