"""A tiny operator that shows in which pod it runs, and how it stops. It uses only the standard library, so that it starts fast.

For each ConfigMap in `default` with the label `site`, it creates a Secret whose annotations name its pod and its VERSION. It
removes the finalizers of such a ConfigMap when that is deleted. After SIGTERM it creates the Secret `stopping`, and exits with 3.

    linger       after SIGTERM, it waits until the ConfigMap `leave` exists
    cleanup-s=N  after SIGTERM, it needs N seconds
    lead         it takes the Lease `leader` if that is free, and never releases it

With VERSION=crashing it exits at its start, and with VERSION=mute it sends no request.
"""

import base64
import http.client
import json
import os
import signal
import ssl
import sys
import tempfile
import threading
import time
from pathlib import Path

FLAGS = dict(argument.partition("=")[::2] for argument in sys.argv[1:])
POD, VERSION = os.environ.get("POD_NAME", "none"), os.environ.get("VERSION", "none")
CORE = "/api/v1/namespaces/default"
LEASES = "/apis/coordination.k8s.io/v1/namespaces/default/leases"
ACCOUNT = Path("/var/run/secrets/kubernetes.io/serviceaccount")
if "KUBERNETES_SERVICE_HOST" in os.environ:
    CLUSTER, USER = {"server": "https://kubernetes.default.svc"}, {"token": (ACCOUNT / "token").read_text()}
    TLS = ssl.create_default_context(cafile=ACCOUNT / "ca.crt")
else:
    CONFIG = json.loads(Path(os.environ["KUBECONFIG"]).read_text())
    CLUSTER, USER = CONFIG["clusters"][0]["cluster"], CONFIG["users"][0]["user"]
    TLS = ssl.create_default_context(cadata=base64.b64decode(CLUSTER["certificate-authority-data"]).decode())
HEADERS = {"Content-Type": "application/json"}
if "token" in USER:
    HEADERS["Authorization"] = f"Bearer {USER['token']}"
else:
    with tempfile.NamedTemporaryFile() as pair:
        pair.write(base64.b64decode(USER["client-certificate-data"]) + base64.b64decode(USER["client-key-data"]))
        pair.flush()
        TLS.load_cert_chain(pair.name)


def send(method: str, path: str, body: object = None) -> http.client.HTTPResponse:
    connection = http.client.HTTPSConnection(CLUSTER["server"].removeprefix("https://"), context=TLS)
    connection.request(method, path, None if body is None else json.dumps(body), HEADERS)
    return connection.getresponse()


def create_secret(name: str) -> None:
    send("POST", f"{CORE}/secrets", {"metadata": {"name": name, "annotations": {"pod": POD, "version": VERSION}}})


def lead() -> None:
    spec = {"holderIdentity": POD, "leaseDurationSeconds": 15}
    if send("POST", LEASES, {"metadata": {"name": "leader"}, "spec": spec}).status == 409:
        lease = json.load(send("GET", f"{LEASES}/leader"))
        if not lease["spec"].get("holderIdentity"):
            send("PUT", f"{LEASES}/leader", {**lease, "spec": spec})


def stop(*_: object) -> None:
    create_secret("stopping")
    if "linger" in FLAGS:
        send("GET", f"{CORE}/configmaps?watch=true&fieldSelector=metadata.name=leave").readline()
    time.sleep(float(FLAGS.get("cleanup-s", 0)))
    print("stopped in", POD, flush=True)
    os._exit(3)


def watch() -> None:
    for line in send("GET", f"{CORE}/configmaps?watch=true&labelSelector=site"):
        event = json.loads(line)
        metadata = event["object"]["metadata"]
        if "deletionTimestamp" in metadata and event["type"] != "DELETED":
            send("PUT", f"{CORE}/configmaps/{metadata['name']}", {"metadata": {**metadata, "finalizers": []}})
        elif event["type"] == "ADDED":
            create_secret(metadata["name"])


if __name__ == "__main__":
    signal.signal(signal.SIGTERM, stop)
    print("started in", POD, flush=True)
    if VERSION == "crashing":
        sys.exit("this version is broken")
    if VERSION == "mute":
        threading.Event().wait()
    if "lead" in FLAGS:
        lead()
    while True:
        watch()
