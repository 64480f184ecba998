"""An operator for the tests of `explore` that logs what it experiences.

It gives the ConfigMap `blog` its Secrets, and then marks it as done. Each Secret is named after what the operator does
if it cannot create it, so one exploration can reach every verdict.
"""

import http.client
import json
import os
import sys
import threading
import time

sys.path.insert(0, os.path.join(os.path.dirname(__file__), os.pardir, "testing"))
from mirror_operator import CLUSTER, TLS  # noqa: E402 - its directory must be on the path first

SECRETS = ("retry", "retry-late", "skip", "skip-required", "skip-once", "probe", "recreate", "loop")
LATE_S = 8
"""The delay of a late retry. `explore` calls a run late after 2.5 s, plus twice the pauses of a busy host."""
REQUEUE_S = 0.5
"""When the operator looks for its own update in its cache. `explore` keeps a cache stale for at least 1.2 s."""


def connect() -> http.client.HTTPSConnection:
    return http.client.HTTPSConnection(CLUSTER["server"].removeprefix("https://"), context=TLS)


API = connect()


def call(method: str, path: str, body: dict | None = None) -> dict:
    url = path if path.startswith("/") else f"/api/v1/namespaces/default/{path}"
    API.request(method, url, body and json.dumps(body), {"Content-Type": "application/json"})
    try:
        response = API.getresponse()
    except OSError:
        API.close()
        raise OSError("no response") from None
    received = response.read()  # the body of a 429 is plain text
    if response.status >= 400:
        retry_after = response.getheader("Retry-After")
        raise OSError(f"status {response.status}" + (f", retry after {retry_after} s" if retry_after else ""))
    return json.loads(received)


def is_first_time() -> bool:
    """Returns true once in all runs together."""
    try:
        os.mkdir(os.environ["ONCE"])
    except FileExistsError:
        return False
    return True


def create_secret(name: str) -> None:
    try:
        call("POST", "secrets", {"metadata": {"name": name}})
    except OSError:
        if name in ("skip", "skip-required") or (name == "skip-once" and is_first_time()):
            return
        if name == "retry-late":
            time.sleep(LATE_S)
        if name == "probe":
            call("POST", "secrets", {"metadata": {"name": "scratch"}})
            call("DELETE", "secrets/scratch")
        if name == "recreate":
            call("DELETE", "secrets/retry")
        while name == "loop":
            call("GET", "configmaps/blog")
            time.sleep(0.001)  # still a hot loop, but it leaves the CPU to the other runs
        raise


def reconcile() -> bool:
    """Returns whether it has updated the ConfigMap."""
    while "data" not in (blog := call("GET", "configmaps/blog")):
        existing = [secret["metadata"]["name"] for secret in call("GET", "secrets")["items"]]
        print(f"has {len(existing)} secrets")
        try:
            for name in SECRETS:
                if name not in existing:
                    create_secret(name)
            call("PUT", "configmaps/blog", {**blog, "data": {"done": "yes"}})
        except OSError as error:
            print(error)
        else:
            return True
    return False


def list_and_watch() -> None:
    """Returns when the watch has expired."""
    selection = "/api/v1/namespaces/default/configmaps?fieldSelector=metadata.name=blog"
    listed = call("GET", f"{selection}&resourceVersion=0")
    print("lists", *["done blog" if "data" in blog else "new blog" for blog in listed["items"]] or ["nothing"])
    watch = connect()
    watch.request("GET", f"{selection}&watch=true&resourceVersion={listed['metadata']['resourceVersion']}")
    events = watch.getresponse()
    if listed["items"]:
        reconcile()
    requeue = threading.Timer(REQUEUE_S, print, ["misses its own update"])
    for line in events:
        event_type = json.loads(line)["type"]
        if event_type == "ERROR":
            return
        if event_type == "MODIFIED":
            requeue.cancel()
        elif reconcile():
            requeue.start()


if __name__ == "__main__":
    print("starts")
    while True:
        list_and_watch()
