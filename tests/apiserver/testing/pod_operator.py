"""An operator that needs its pod: in-cluster configuration, a mounted certificate, and a fixed port for its webhook.

The webhook annotates each ConfigMap with the label `site` with what the process sees. The controller creates a Secret for it.
"""

import argparse
import base64
import http.client
import http.server
import json
import os
import socket
import ssl
import sys
import tempfile
import threading
import time
from pathlib import Path
from urllib.parse import urlsplit

ACCOUNT = Path("/var/run/secrets/kubernetes.io/serviceaccount")
parser = argparse.ArgumentParser()
parser.add_argument("--config", default=os.devnull)
parser.add_argument("--port", type=int, default=9443)
parser.add_argument("--leader-elect", action="store_true")
flags = parser.parse_args()


def connect() -> tuple[http.client.HTTPSConnection, str]:
    if "KUBERNETES_SERVICE_HOST" in os.environ:
        host, token = "kubernetes.default.svc", (ACCOUNT / "token").read_text()
        return http.client.HTTPSConnection(host, context=ssl.create_default_context(cafile=ACCOUNT / "ca.crt")), token
    config = json.loads(Path(os.environ["KUBECONFIG"]).read_text())
    cluster, user = config["clusters"][0]["cluster"], config["users"][0]["user"]
    context = ssl.create_default_context(cadata=base64.b64decode(cluster["certificate-authority-data"]).decode())
    if "token" not in user:
        pair = Path(os.environ["HOME"], "client.pem")
        pair.write_bytes(base64.b64decode(user["client-certificate-data"]) + base64.b64decode(user["client-key-data"]))
        context.load_cert_chain(pair)
    return http.client.HTTPSConnection(urlsplit(cluster["server"]).netloc, context=context), user.get("token", "")


def send(method: str, path: str, body: object = None) -> http.client.HTTPResponse:
    connection, token = connect()
    headers = {"Content-Type": "application/json"} | ({"Authorization": f"Bearer {token}"} if token else {})
    connection.request(method, f"/api/v1/namespaces/default/{path}", body and json.dumps(body), headers)
    return connection.getresponse()


class Webhook(http.server.BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        review = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        print("called")
        if review["kind"] == "ConversionReview":
            wanted = {"apiVersion": review["request"]["desiredAPIVersion"], "isConverted": True}
            converted = [obj | wanted for obj in review["request"]["objects"]]
            self.respond(review, {"result": {"status": "Success"}, "convertedObjects": converted})
            return
        seen = {
            "config": Path(flags.config).read_text(),
            "elects": str(flags.leader_elect),
            "greeting": os.environ.get("GREETING", ""),
            "has-pod-name": str(socket.gethostname() == os.environ.get("POD_NAME")),
            "namespace": (ACCOUNT / "namespace").read_text() if "KUBERNETES_SERVICE_HOST" in os.environ else "",
        }
        patch = json.dumps([{"op": "add", "path": "/metadata/annotations", "value": seen}]).encode()
        self.respond(review, {"allowed": True, "patchType": "JSONPatch", "patch": base64.b64encode(patch).decode()})

    def respond(self, review: dict, response: dict) -> None:
        body = json.dumps({**review, "response": {"uid": review["request"]["uid"], **response}}).encode()
        self.send_response(200)
        self.send_header("Content-Type", "application/json")
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)


def serve_webhook() -> None:
    certificates = Path(tempfile.gettempdir(), "k8s-webhook-server", "serving-certs")
    while not (certificates / "tls.key").exists() or not (certificates / "tls.crt").exists():
        time.sleep(0.02)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(certificates / "tls.crt", certificates / "tls.key")
    server = http.server.HTTPServer(("", flags.port), Webhook)
    server.socket = context.wrap_socket(server.socket, server_side=True)
    server.serve_forever()


print("started")
threading.excepthook = lambda error: (print(error.exc_value, file=sys.stderr), os._exit(1))
threading.Thread(target=serve_webhook, daemon=True).start()
for line in send("GET", "configmaps?watch=1&labelSelector=site"):
    send("POST", "secrets", {"metadata": {"name": json.loads(line)["object"]["metadata"]["name"]}}).read()
