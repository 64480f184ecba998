#!/bin/sh
# Two values of startingDeadlineSeconds keep a CronJob from ever running, without an Event or a warning: one that is shorter than
# the interval of `@every`, and 9999999999.
#
# Guess: the deadline only skips runs that are late, and a skipped run gets the Event MissSchedule.
# Seen with kube-controller-manager 1.34.3: of three CronJobs with `@every 20s`, only the one with a deadline of 60 s gets a Job.
# The controller searches from the present minus the deadline. `@every` counts its interval from there, so with 10 s, the next
# time is always 10 s away. 9999999999 s overflow as nanoseconds in an int64, so that search starts in the future.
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

kube-controller-manager --kubeconfig kubeconfig --controllers cronjob-controller --leader-elect=false --secure-port 0 \
  > manager.log 2>&1 &
manager=$!

for deadline in 10 60 9999999999; do
  kubectl create --filename - <<YAML
apiVersion: batch/v1
kind: CronJob
metadata: {name: deadline-$deadline}
spec:
  schedule: "@every 20s"
  startingDeadlineSeconds: $deadline
  jobTemplate: {spec: {template: {spec: {restartPolicy: Never, containers: [{name: c, image: i}]}}}}
YAML
done
sleep 70
kubectl get jobs --output 'jsonpath={range .items[*]}Job of {.metadata.ownerReferences[0].name}{"\n"}{end}' > all
kubectl get events --field-selector involvedObject.kind=CronJob \
  --output 'jsonpath={range .items[*]}Event of {.involvedObject.name}{"\n"}{end}' >> all
sort -u all | tee seen
diff - seen <<'SEEN'
Event of deadline-60
Job of deadline-60
SEEN
