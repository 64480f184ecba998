"""A small operator for the recipes of docs/operator-lifecycle.md. It gives each Site a ConfigMap, which a finalizer removes.
A Site with `spec.image` also gets a Deployment, which the garbage collector removes.

    python manager.py [--bug NAME] [--lease-duration SECONDS]

Without `--bug`, it passes all recipes. It uses no client library, so that it starts quickly, and it exits at an unexpected error.
"""

from __future__ import annotations

import argparse
import json
import os
import queue
import signal
import ssl
import threading
import time
from base64 import b64decode
from datetime import UTC, datetime
from http.client import HTTPResponse
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path
from typing import Any
from urllib.error import HTTPError
from urllib.request import Request, urlopen

import yaml

Object = dict[str, Any]

BUGS = {
    "leaks-config-maps": "removes its finalizer without deleting the Site's ConfigMap",
    "leaves-finalizers": "leaves its finalizers behind when it is uninstalled",
    "cleans-up-at-each-stop": "takes each SIGTERM for an uninstallation",
    "skips-old-sites": "does not update what an earlier version has created",
    "version-in-pod-template": "writes its own version into the pod template of a Site's Deployment",
    "only-the-leader-is-ready": "fails its readiness probe until it is the leader",
    "version-2-crashes": "exits at its start if $VERSION is 2",
    "keeps-the-lease": "exits without releasing its Lease",
    "standby-works": "reconciles although it is not the leader",
    "standby-gives-up": "tries to become the leader only once",
    "ignores-expiry": "takes the Lease only if it was released, and not if it has expired",
}
SITES = "/apis/example.com/v1/namespaces/default/sites"
CONFIG_MAPS = "/api/v1/namespaces/default/configmaps"
LEASES = "/apis/coordination.k8s.io/v1/namespaces/default/leases"
DEPLOYMENTS = "/apis/apps/v1/namespaces/default/deployments"
OWN_DEPLOYMENT = f"{DEPLOYMENTS}/operator"
SERVICE_ACCOUNT = Path("/var/run/secrets/kubernetes.io/serviceaccount")
FINALIZER = "example.com/cleanup"
LEASE_S, RETRY_S = 15, 2
"""The defaults of controller-runtime's leader election."""
PROBE_PORT = 8081


class Api:
    """Sends requests as the pod's ServiceAccount. Outside a pod, it uses the token in $KUBECONFIG."""

    def __init__(self) -> None:
        if "KUBERNETES_SERVICE_HOST" in os.environ:
            self._server = "https://kubernetes.default.svc"
            token = (SERVICE_ACCOUNT / "token").read_text()
            ca = (SERVICE_ACCOUNT / "ca.crt").read_text()
        else:
            config = yaml.safe_load(Path(os.environ["KUBECONFIG"]).read_text())
            cluster = config["clusters"][0]["cluster"]
            self._server = cluster["server"]
            token = config["users"][0]["user"]["token"]
            ca = b64decode(cluster["certificate-authority-data"]).decode()
        self._tls = ssl.create_default_context(cadata=ca)
        self._authorization = f"Bearer {token}"

    def open(self, method: str, path: str, body: Object | None = None) -> HTTPResponse:
        data = None if body is None else json.dumps(body).encode()
        media_type = "application/strategic-merge-patch+json" if method == "PATCH" else "application/json"
        headers = {"Authorization": self._authorization, "Content-Type": media_type}
        return urlopen(Request(self._server + path, data, headers, method=method), context=self._tls)

    def call(self, method: str, path: str, body: Object | None = None) -> Object | None:
        """Returns the response, or None if the object does not exist or another client has written it first."""
        try:
            with self.open(method, path, body) as response:
                return json.load(response)
        except HTTPError as error:
            if error.code in (404, 409):
                return None
            raise


class Manager:
    """Holds the election, and reconciles all Sites after each change while it is the leader."""

    def __init__(self, bug: str | None, lease_s: int) -> None:
        self._api = Api()
        self._bug = bug
        self._lease_s = lease_s
        self._retry_s = min(RETRY_S, lease_s / 4)  # a short Lease must also be renewed several times before it expires
        self._identity = os.environ["POD_NAME"]
        self._is_leader = False
        self._wakeups: queue.SimpleQueue[str] = queue.SimpleQueue()

    def run(self) -> None:
        if self._bug == "version-2-crashes" and os.environ["VERSION"] == "2":
            raise SystemExit("version 2 cannot read its configuration")

        signal.signal(signal.SIGTERM, lambda number, frame: self._wakeups.put("stop"))
        if (
            "KUBERNETES_SERVICE_HOST" in os.environ
        ):  # outside a pod, nothing probes, and two replicas would share the port
            self._start_probe_server()
        self._is_leader = self._hold_lease()
        threading.Thread(target=self._watch_sites, daemon=True).start()
        threading.Thread(target=self._tick, daemon=True).start()

        while (wakeup := self._wakeups.get()) != "stop":
            was_leader = self._is_leader
            if wakeup == "tick" and (was_leader or self._bug != "standby-gives-up"):
                self._is_leader = self._hold_lease()
            has_work = wakeup == "change" or not was_leader
            if has_work and (self._is_leader or self._bug == "standby-works"):
                for site in self._list_sites():
                    self._reconcile(site)

        if self._is_leader:
            self._shut_down()

    def _is_ready(self) -> bool:
        # A standby must be ready too: a rolling update stops the old leader only when the new pod is ready.
        return self._is_leader or self._bug != "only-the-leader-is-ready"

    def _start_probe_server(self) -> None:
        is_ready = self._is_ready

        class ProbeHandler(BaseHTTPRequestHandler):
            def do_GET(self) -> None:
                self.send_response(200 if is_ready() else 503)
                self.end_headers()

            def log_message(self, format: str, *args: object) -> None:
                """Keeps the probes out of the operator's log."""

        server = HTTPServer(("", PROBE_PORT), ProbeHandler)
        threading.Thread(target=server.serve_forever, daemon=True).start()

    def _watch_sites(self) -> None:
        while True:
            try:
                with self._api.open("GET", f"{SITES}?watch=true") as events:
                    for _ in events:
                        self._wakeups.put("change")
            except HTTPError as error:
                if error.code != 429:  # the CRD was deleted
                    return
                time.sleep(RETRY_S)  # the API server is still filling its watch cache

    def _tick(self) -> None:
        while True:
            time.sleep(self._retry_s)
            self._wakeups.put("tick")

    def _list_sites(self) -> list[Object]:
        sites = self._api.call("GET", SITES)
        return [] if sites is None else sites["items"]

    def _reconcile(self, site: Object) -> None:
        metadata = site["metadata"]
        if "deletionTimestamp" in metadata:
            self._clean_up(site)
            return
        if FINALIZER not in metadata.get("finalizers", []):
            metadata.setdefault("finalizers", []).append(FINALIZER)
            self._api.call("PUT", f"{SITES}/{metadata['name']}", site)
            return  # that write causes the next reconcile

        if "image" in site.get("spec", {}):
            self._reconcile_deployment(site)

        path, data = f"{CONFIG_MAPS}/{metadata['name']}", {"version": os.environ["VERSION"]}
        config_map = self._api.call("GET", path)
        if config_map is None:
            self._api.call("POST", CONFIG_MAPS, {"metadata": {"name": metadata["name"]}, "data": data})
        elif config_map["data"] != data and self._bug != "skips-old-sites":
            self._api.call("PUT", path, config_map | {"data": data})

    def _reconcile_deployment(self, site: Object) -> None:
        name = site["metadata"]["name"]
        labels = {"site": name}
        if self._bug == "version-in-pod-template":
            labels["app.kubernetes.io/version"] = os.environ["VERSION"]
        container = {"name": "web", "image": site["spec"]["image"]}
        owner = {"apiVersion": site["apiVersion"], "kind": site["kind"], "name": name, "uid": site["metadata"]["uid"]}
        deployment = {
            "metadata": {"name": name, "ownerReferences": [owner]},
            "spec": {
                "selector": {"matchLabels": {"site": name}},
                "template": {"metadata": {"labels": labels}, "spec": {"containers": [container]}},
            },
        }
        if self._api.call("PATCH", f"{DEPLOYMENTS}/{name}", deployment) is None:
            self._api.call("POST", DEPLOYMENTS, deployment)

    def _clean_up(self, site: Object) -> None:
        metadata = site["metadata"]
        if FINALIZER not in metadata.get("finalizers", []):
            return
        if self._bug != "leaks-config-maps":
            self._api.call("DELETE", f"{CONFIG_MAPS}/{metadata['name']}")
        metadata["finalizers"].remove(FINALIZER)
        self._api.call("PUT", f"{SITES}/{metadata['name']}", site)

    def _hold_lease(self) -> bool:
        """Acquires or renews the Lease. Returns whether this process is the leader."""
        now = datetime.now(UTC)
        renew_time = f"{now:%Y-%m-%dT%H:%M:%S.%fZ}"
        spec = {"holderIdentity": self._identity, "leaseDurationSeconds": self._lease_s, "renewTime": renew_time}
        lease = self._api.call("GET", f"{LEASES}/operator")
        if lease is None:
            return self._api.call("POST", LEASES, {"metadata": {"name": "operator"}, "spec": spec}) is not None
        if lease["spec"].get("holderIdentity", "") not in ("", self._identity):
            age_s = (now - datetime.fromisoformat(lease["spec"]["renewTime"])).total_seconds()
            if age_s < lease["spec"]["leaseDurationSeconds"] or self._bug == "ignores-expiry":
                return False
        return self._api.call("PUT", f"{LEASES}/operator", lease | {"spec": spec}) is not None

    def _shut_down(self) -> None:
        # SIGTERM also comes with each rollout and each drain. Only a Deployment that is gone means an uninstallation.
        deployment = self._api.call("GET", OWN_DEPLOYMENT)
        is_uninstalled = deployment is None or "deletionTimestamp" in deployment["metadata"]
        if (is_uninstalled and self._bug != "leaves-finalizers") or self._bug == "cleans-up-at-each-stop":
            for site in self._list_sites():
                self._clean_up(site)

        lease = self._api.call("GET", f"{LEASES}/operator")
        if lease and lease["spec"].get("holderIdentity") == self._identity and self._bug != "keeps-the-lease":
            lease["spec"]["holderIdentity"] = ""
            self._api.call("PUT", f"{LEASES}/operator", lease)


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description="Gives each Site a ConfigMap.")
    parser.add_argument("--bug", choices=BUGS, help="; ".join(f"{name}: {effect}" for name, effect in BUGS.items()))
    parser.add_argument("--lease-duration", type=int, default=LEASE_S, metavar="SECONDS", help="default: %(default)s")
    arguments = parser.parse_args()
    Manager(arguments.bug, arguments.lease_duration).run()
