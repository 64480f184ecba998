#!/bin/sh
# An extender whose filter passes all nodes makes kube-scheduler put pods on the busiest node as often as on an empty one.
#
# Guess: a filter that rejects nothing changes nothing.
# Seen with kube-scheduler 1.34.3: without `nodeCacheCapable`, the nodes in the response are scored as if they had no pods.
# It is issue 141781 of kubernetes/kubernetes.
# Needs micromamba, which installs Kubernetes and etcd from conda-forge, and Python 3.
set -eu
directory=$(mktemp -d)
trap 'kill -9 $scheduler $extender $server $store 2>/dev/null || true; wait; rm -rf "$directory"' EXIT
scheduler= extender= server= store=
cd "$directory"
micromamba create --yes --quiet --prefix "$directory/programs" --override-channels -c conda-forge \
  kubernetes-server=1.34.3 kubernetes-client=1.34.3 etcd=3.4.16 > /dev/null
export PATH="$directory/programs/bin:$PATH" KUBECONFIG="$directory/kubeconfig"

port=$(python3 -c 'import socket; s = [socket.create_server(("127.0.0.1", 0)) for _ in range(4)]; print(*(x.getsockname()[1] for x in s))')
set -- $port
etcd --data-dir store --listen-client-urls "http://127.0.0.1:$1" --advertise-client-urls "http://127.0.0.1:$1" \
  --listen-peer-urls "http://127.0.0.1:$2" --initial-advertise-peer-urls "http://127.0.0.1:$2" \
  --initial-cluster "default=http://127.0.0.1:$2" > etcd.log 2>&1 &
store=$!
openssl genrsa -out accounts.key 2048 2> /dev/null
echo 'secret,admin,admin,"system:masters"' > tokens.csv
kube-apiserver --etcd-servers "http://127.0.0.1:$1" --bind-address 127.0.0.1 --secure-port "$3" --cert-dir certificates \
  --token-auth-file tokens.csv --authorization-mode RBAC --service-account-issuer https://kubernetes.default.svc \
  --advertise-address 192.0.2.1 --disable-admission-plugins ServiceAccount,TaintNodesByCondition \
  --service-account-key-file accounts.key --service-account-signing-key-file accounts.key > server.log 2>&1 &
server=$!
cat > kubeconfig <<YAML
{apiVersion: v1, kind: Config, current-context: c, contexts: [{name: c, context: {cluster: c, user: u}}],
 clusters: [{name: c, cluster: {server: "https://127.0.0.1:$3", insecure-skip-tls-verify: true}}], users: [{name: u, user: {token: secret}}]}
YAML
until kubectl get namespace default > /dev/null 2>&1; do sleep 1; done

python3 - "$4" 2> extender.log <<'PYTHON' &
import http.server, sys

class Echo(http.server.BaseHTTPRequestHandler):
    def do_POST(self):  # a request has the fields Nodes and NodeNames, like a response
        self.wfile.write(b"HTTP/1.0 200 OK\r\n\r\n" + self.rfile.read(int(self.headers["Content-Length"])))

http.server.HTTPServer(("127.0.0.1", int(sys.argv[1])), Echo).serve_forever()
PYTHON
extender=$!

create_pod() {
  kubectl create --filename - > /dev/null <<YAML
apiVersion: v1
kind: Pod
metadata: {name: $1, labels: {role: $2}}
spec: {nodeName: "$4", containers: [{name: c, image: i, resources: {requests: {cpu: "$3"}}}]}
YAML
}
for node in busy empty; do
  kubectl create --filename - <<YAML
apiVersion: v1
kind: Node
metadata: {name: $node}
status: {allocatable: {cpu: 10, memory: 1Gi, pods: 99}}
YAML
done
create_pod large load 8 busy

for capable in true false; do
  cat > scheduler.yaml <<YAML
apiVersion: kubescheduler.config.k8s.io/v1
kind: KubeSchedulerConfiguration
clientConnection: {kubeconfig: kubeconfig}
leaderElection: {leaderElect: false}
extenders: [{urlPrefix: "http://127.0.0.1:$4", filterVerb: filter, nodeCacheCapable: $capable}]
YAML
  kube-scheduler --config scheduler.yaml --secure-port 0 > scheduler.log 2>&1 &
  scheduler=$!
  for number in $(seq 20); do create_pod "$capable-$number" "capable-$capable" 10m ""; done
  kubectl wait pods --selector "role=capable-$capable" --for condition=PodScheduled --timeout 60s > /dev/null
  kill $scheduler
  wait $scheduler || true
  kubectl get pods --selector "role=capable-$capable" \
    --output "jsonpath={range .items[*]}nodeCacheCapable $capable: {.spec.nodeName}{'\\n'}{end}" >> all
done
sort -u all | tee seen
diff - seen <<'SEEN'
nodeCacheCapable false: busy
nodeCacheCapable false: empty
nodeCacheCapable true: empty
SEEN
