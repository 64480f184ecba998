"""What a test touches: a fake or a real cluster, and its commands.

kube              KubeCluster: what a test can do with any cluster. Read its docstring first
kube_async        AsyncKubeCluster: the same for coroutines
local             LocalCluster: the fake cluster, which adds fault injection, virtual time and simulated nodes
local_async       AsyncLocalCluster: the same for coroutines
method_marks      how a method tells `explore` its effect, and keeps the test API from serving it
backend           what these classes need of a fake or a real cluster
local_backend/    LocalBackend, the fake backend, and its collaborators
real/             a namespace of a real cluster: its backend and its two classes
access            the interface of the fake cluster for applications
applied           the objects of the argument `apply`, which the clusters of a process share
client_files      the kubeconfig and kubectl's cache of a fake cluster
env_blocks        `env`: what it changes, and when it begins and ends
client_defaults   redirects the defaults of client libraries inside `env`
in_cluster_logins makes them ignore the token of a CI pod inside `env`
own_clusters      which clusters are the user's own inside `env`
connection_guard  blocks and ends connections to them
child_guard       keeps child processes from them
default_env       when the pytest fixtures apply `env`
session           restores the cluster of `kube_session` after each test
fixture           the logic of the pytest fixtures `kube` and `kube_session`
test_api          the methods of LocalCluster over HTTP, for tests in other languages
objects           the kubectl-like commands, such as apply, patch and wait
label_selectors   rejects a label selector that names an object, such as "deployment/web"
crd_batches       decides which CRDs these commands write together
installation      `install`: applies an operator's manifests, and provides what they presuppose
packages          renders Helm charts for it, and rejects OLM bundles
cert_manager      issues their certificates
operator/         runs an operator as a process, in the place of its pod
failures/         the messages and the report of a failed test
states            the states that `wait` accepts
waiting           waits until applied workloads have their pods
placements        finds the pod that `placement` explains
pod_logs          chooses a container, and reads its log
node_handles      nodes and devices, as asynchronous and as blocking objects
pod_handles       the same for selections of pods, and their rules
lookup            how a handle finds its part of the simulation
handles           the request log, as an asynchronous and as a blocking object
webhooks          points webhook manifests at a local server
renewed_tokens    renews the ServiceAccount tokens of the clients under test
service_accounts  the kubeconfig of a ServiceAccount, and the check that a client has used it
"""
