#!/bin/sh
# A server-side apply to the scale subresource of a custom resource gets status 500 if it changes the replicas. The same request works for
# a Deployment, and a merge patch of the same subresource works too. So does an apply of the number that is there already.
#
# Guess: the scale subresource behaves the same for every kind.
# Seen with kube-apiserver 1.34.3: "request to convert CR to an invalid group/version: autoscaling/v1". The field manager passes the Scale
# to the converter of the CRD, although the CRD has one version and no conversion webhook.
# Needs micromamba, which installs kube-apiserver and etcd from conda-forge.
set -eu
folder=$(mktemp -d)
trap 'kill $server $store 2>/dev/null || true; wait; rm -rf "$folder"' EXIT
server= store=
cd "$folder"
micromamba create --yes --quiet --prefix "$folder/programs" --override-channels -c conda-forge \
  kubernetes-server=1.34.3 kubernetes-client=1.34.3 etcd=3.4.16 > /dev/null
PATH=$folder/programs/bin:$PATH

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
  --service-account-key-file accounts.key --service-account-signing-key-file accounts.key > server.log 2>&1 &
server=$!
kubectl() { command kubectl --kubeconfig /dev/null --cache-dir cache --server "https://127.0.0.1:$port" --insecure-skip-tls-verify --token secret "$@"; }
port=$3
until kubectl get --raw /readyz > /dev/null 2>&1; do sleep 1; done

kubectl create -f - <<'YAML'
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: pools.example.com}
spec:
  group: example.com
  scope: Namespaced
  names: {plural: pools, kind: Pool}
  versions:
  - name: v1
    served: true
    storage: true
    subresources: {scale: {specReplicasPath: .spec.replicas, statusReplicasPath: .status.replicas}}
    schema: {openAPIV3Schema: {type: object, properties: {spec: {type: object, properties: {replicas: {type: integer}}}}}}
YAML
kubectl wait --for=condition=Established crd/pools.example.com
echo '{"apiVersion": "example.com/v1", "kind": "Pool", "metadata": {"name": "a"}, "spec": {"replicas": 1}}' | kubectl apply --server-side -f -
kubectl create deployment a --image=web

apply_scale() {
  curl --silent --insecure --noproxy '*' --output response.json --write-out '%{http_code}\n' --request PATCH \
    --header 'Authorization: Bearer secret' --header 'Content-Type: application/apply-patch+yaml' \
    --data "{apiVersion: autoscaling/v1, kind: Scale, metadata: {name: a}, spec: {replicas: $2}}" \
    "$url/apis/$1/a/scale?fieldManager=autoscaler&force=true"
}
url="https://127.0.0.1:$3"
[ "$(apply_scale apps/v1/namespaces/default/deployments 3)" = 200 ]
[ "$(apply_scale example.com/v1/namespaces/default/pools 1)" = 200 ]
[ "$(apply_scale example.com/v1/namespaces/default/pools 3)" = 500 ]
grep 'request to convert CR to an invalid group/version: autoscaling/v1' response.json
kubectl patch pool a --subresource=scale --type=merge --patch '{"spec": {"replicas": 3}}'
[ "$(kubectl get pool a -o 'jsonpath={.spec.replicas}')" = 3 ]
