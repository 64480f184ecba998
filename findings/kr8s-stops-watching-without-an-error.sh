#!/bin/sh
# A watch of kr8s ends without an error when the server closes it, as kube-apiserver does with every watch after 30 to 60 minutes.
# A controller that is a `for` loop over `kr8s.watch` then exits with code 0. The official client and lightkube watch again.
#
# Guess: `kr8s.watch` continues after the last event, because it takes no timeout and keeps the last resourceVersion.
# Seen with kr8s 0.20.15, lightkube 1.0.2, kubernetes 37.0.3 and kube-apiserver 1.34.3, whose watches last 2 to 4 s here: only the
# loop of kr8s has ended before a ConfigMap is created 10 s later.
# Needs micromamba, which installs kube-apiserver and etcd from conda-forge, and Python 3.10 or later.
set -eu
folder=$(mktemp -d)
trap 'kill $server $store 2>/dev/null || true; wait; rm -rf "$folder"' EXIT
server= store=
cd "$folder"
micromamba create --yes --quiet --prefix "$folder/programs" --override-channels -c conda-forge \
  kubernetes-server=1.34.3 kubernetes-client=1.34.3 etcd=3.4.16 > /dev/null
python3 -m venv python
python/bin/pip install --quiet kr8s==0.20.15 lightkube==1.0.2 kubernetes==37.0.3
export PATH="$folder/programs/bin:$PATH" KUBECONFIG="$folder/kubeconfig"

port=$(python3 -c 'import socket; s = [socket.create_server(("127.0.0.1", 0)) for _ in range(3)]; print(*(x.getsockname()[1] for x in s))')
set -- $port
etcd --data-dir store --listen-client-urls "http://127.0.0.1:$1" --advertise-client-urls "http://127.0.0.1:$1" \
  --listen-peer-urls "http://127.0.0.1:$2" --initial-advertise-peer-urls "http://127.0.0.1:$2" \
  --initial-cluster "default=http://127.0.0.1:$2" > etcd.log 2>&1 &
store=$!
openssl genrsa -out accounts.key 2048 2> /dev/null
echo 'secret,admin,admin,"system:masters"' > tokens.csv
kube-apiserver --etcd-servers "http://127.0.0.1:$1" --bind-address 127.0.0.1 --secure-port "$3" --cert-dir certificates \
  --token-auth-file tokens.csv --authorization-mode RBAC --service-account-issuer https://kubernetes.default.svc \
  --min-request-timeout 2 --advertise-address 192.0.2.1 --feature-gates WatchList=false \
  --service-account-key-file accounts.key --service-account-signing-key-file accounts.key > server.log 2>&1 &
server=$!
cat > kubeconfig <<YAML
{apiVersion: v1, kind: Config, current-context: c, contexts: [{name: c, context: {cluster: c, user: u}}],
 clusters: [{name: c, cluster: {server: "https://127.0.0.1:$3", insecure-skip-tls-verify: true}}], users: [{name: u, user: {token: secret}}]}
YAML
until kubectl get namespace default > /dev/null 2>&1; do sleep 1; done

kubectl create configmap early
cat > watch.py <<'PYTHON'
import subprocess, time, warnings
from concurrent.futures import ThreadPoolExecutor
import kr8s, kubernetes, lightkube
from lightkube.resources.core_v1 import ConfigMap

warnings.simplefilter("ignore")
kubernetes.config.load_kube_config()
list_maps = kubernetes.client.CoreV1Api().list_namespaced_config_map
watches = {
    "kubernetes": lambda: (event["object"] for event in kubernetes.watch.Watch().stream(list_maps, "default")),
    "lightkube": lambda: (obj for _, obj in lightkube.Client().watch(ConfigMap, namespace="default")),
    "kr8s": lambda: (obj for _, obj in kr8s.watch("configmaps", namespace="default")),
}

def follow(name):
    for obj in watches[name]():
        if obj.metadata.name == "late":
            return f"{name}: saw it"
    return f"{name}: ended"

with ThreadPoolExecutor(3) as pool:
    results = pool.map(follow, watches)
    time.sleep(10)
    subprocess.run(["kubectl", "create", "configmap", "late"], check=True, stdout=subprocess.DEVNULL)
    print(", ".join(results))
PYTHON
python/bin/python watch.py | tee seen
[ "$(cat seen)" = "kubernetes: saw it, lightkube: saw it, kr8s: ended" ]
