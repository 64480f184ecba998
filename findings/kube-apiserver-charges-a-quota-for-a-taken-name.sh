#!/bin/sh
# A create that fails with AlreadyExists stays in the usage of a ResourceQuota, so retries can lock out valid objects.
#
# Guess: only stored objects count toward a quota, or the quota controller corrects the usage at once.
# Seen with kube-apiserver and kube-controller-manager 1.34.3: under a limit of three Secrets, one Secret exists. After two more
# creates of its name, the usage is 3, and is still 3 ten seconds later. A second Secret is then denied. Admission charges the
# quota before the store finds the name, and the controller ignores changes of a quota's status until its next resync.
# Needs micromamba, which installs Kubernetes and etcd from conda-forge, and Python 3.
set -eu
directory=$(mktemp -d)
trap 'kill $manager $server $store 2>/dev/null || true; wait; rm -rf "$directory"' EXIT
manager= server= store=
cd "$directory"
micromamba create --yes --quiet --prefix "$directory/programs" --override-channels -c conda-forge \
  kubernetes-server=1.34.3 kubernetes-client=1.34.3 etcd=3.4.16 > /dev/null
export PATH="$directory/programs/bin:$PATH" KUBECONFIG="$directory/kubeconfig"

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
  --advertise-address 192.0.2.1 \
  --service-account-key-file accounts.key --service-account-signing-key-file accounts.key > server.log 2>&1 &
server=$!
cat > kubeconfig <<YAML
{apiVersion: v1, kind: Config, current-context: c, contexts: [{name: c, context: {cluster: c, user: u}}],
 clusters: [{name: c, cluster: {server: "https://127.0.0.1:$3", insecure-skip-tls-verify: true}}], users: [{name: u, user: {token: secret}}]}
YAML
until kubectl get namespace default > /dev/null 2>&1; do sleep 1; done

kube-controller-manager --kubeconfig kubeconfig --controllers resourcequota-controller --leader-elect=false --secure-port 0 \
  > manager.log 2>&1 &
manager=$!

usage() { kubectl get quota limit --output 'jsonpath={.status.used.secrets}'; }
kubectl create quota limit --hard secrets=3
until [ "$(usage)" = 0 ]; do sleep 1; done
{
  for attempt in 1 2 3; do kubectl create secret generic first 2>&1 || true; done
  sleep 10
  echo "usage: $(usage)"
  kubectl create secret generic second 2>&1 || true
} | tee seen
diff - seen <<'SEEN'
secret/first created
error: failed to create secret secrets "first" already exists
error: failed to create secret secrets "first" already exists
usage: 3
error: failed to create secret secrets "second" is forbidden: exceeded quota: limit, requested: secrets=1, used: secrets=3, limited: secrets=3
SEEN
