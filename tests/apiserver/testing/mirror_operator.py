"""A tiny operator for the tests of `explore`: it gives each ConfigMap in `default` that has a label two Secrets.

It removes the finalizers of such a ConfigMap when that is deleted.
It uses only the standard library, so that it starts fast. Each argument plants a bug, or changes its habits:

    all-or-nothing  it takes the first Secret as proof that both exist
    start-afresh    it deletes the Secret `blog-a` at its start, and after an error
    event-on-error  it reports an error in an Event
    slow-retry=N    it waits for N seconds after an error
    exit-on-error   it exits after an error, and relies on its restart
    poll            it lists the ConfigMaps twice a second, and does not watch
    probe           it tries to list pods at its start, and ignores the result
    suffixes=abc    it creates a Secret for each of these letters, instead of a and b
    port=N          it listens on this port
    starts=FILE     from its fourth start on, which follows the references, it also creates the Secret `scratch`
    scratch-after=N it does so N seconds after its start
"""

import base64
import http.client
import json
import os
import socket
import ssl
import sys
import tempfile
import threading
import time
from pathlib import Path

FLAGS = dict(argument.partition("=")[::2] for argument in sys.argv[1:])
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


def send(method: str, path: str, body: dict | None = None) -> http.client.HTTPResponse:
    connection = http.client.HTTPSConnection(CLUSTER["server"].removeprefix("https://"), context=TLS)
    connection.request(method, f"/api/v1/namespaces/default/{path}", body and json.dumps(body), HEADERS)
    response = connection.getresponse()
    if response.status in (429, 500):
        raise OSError(f"status {response.status}")
    return response


def reconcile(name: str) -> None:
    for suffix in FLAGS.get("suffixes", "ab"):
        if send("GET", f"secrets/{name}-{suffix}").status == 404:
            send("POST", "secrets", {"metadata": {"name": f"{name}-{suffix}"}})
        elif "all-or-nothing" in FLAGS:
            print(f"{name} is complete")
            return


def watch() -> None:
    events = send("GET", "configmaps?watch=true&labelSelector=mirror")  # stays open while an error is handled
    for line in events:
        event = json.loads(line)
        metadata = event["object"]["metadata"]
        if "deletionTimestamp" in metadata and event["type"] != "DELETED":
            send("PUT", f"configmaps/{metadata['name']}", {"metadata": {**metadata, "finalizers": []}})
        elif event["type"] == "ADDED":
            reconcile(metadata["name"])


def poll() -> None:
    for each in json.load(send("GET", "configmaps?labelSelector=mirror"))["items"]:
        reconcile(each["metadata"]["name"])
    time.sleep(0.5)


def count_starts() -> int:
    with Path(FLAGS["starts"]).open("ab", buffering=0) as starts:
        starts.write(b"x")
        return starts.tell()


if __name__ == "__main__":
    listener = socket.create_server(("127.0.0.1", int(FLAGS.get("port", 0))))
    if "starts" in FLAGS and count_starts() > 3:
        scratch = ["POST", "secrets", {"metadata": {"name": "scratch"}}]
        threading.Timer(int(FLAGS.get("scratch-after", 0)), send, scratch).start()
    if "probe" in FLAGS:
        send("GET", "pods")
    while True:
        try:
            if "start-afresh" in FLAGS:
                send("DELETE", "secrets/blog-a")
            poll() if "poll" in FLAGS else watch()
        except OSError:
            if "exit-on-error" in FLAGS:
                sys.exit("failed to bind the secret: address already in use")
            if "event-on-error" in FLAGS:
                send(
                    "POST",
                    "events",
                    {"metadata": {"generateName": "error-"}, "involvedObject": {"namespace": "default"}},
                )
            time.sleep(int(FLAGS.get("slow-retry", 0)))
