"""What a test touches: a fake or a real cluster, and its commands.

kube              KubeCluster: what a test can do with any cluster. Read its docstring first
backend           AsyncKubeCluster: its side in the event loop, and the interface of a backend
sync              LocalCluster: the fake cluster, which adds fault injection, virtual time and simulated nodes
embedded          AsyncLocalCluster: the fake cluster in the caller's event loop, with the same methods as coroutines
aio               LocalBackend: the fake backend, on which these two are built
real/             the real backend: a namespace of a real cluster
access            the interface of the fake cluster for applications
applied           the objects of the argument `apply`, which the clusters of a process share
client_files      the kubeconfig and kubectl's cache of a fake cluster
env_blocks        when `env` begins and ends
client_defaults   redirects the defaults of client libraries inside `env`
connection_guard  blocks connections to the user's own clusters inside `env`
session           restores the cluster of `kube_session` after each test
fixture           the logic of the pytest fixtures `kube` and `kube_session`
test_api          the methods of LocalCluster over HTTP, for tests in other languages
objects           the kubectl-like commands, such as apply, patch and wait
installation      `install`: applies an operator's manifests, and provides what they presuppose
packages          renders Helm charts for it, and rejects OLM bundles
cert_manager      issues their certificates
operator/         runs an operator as a process, in the place of its pod
states            the states that `wait` accepts
waiting           waits until applied workloads have their pods
pod_logs          chooses a container, and reads its log
node_commands     the commands for simulated nodes
node_handles      nodes, devices and pod rules, as blocking and as awaitable objects
handles           the request log, as a blocking and as an awaitable object
webhooks          points webhook manifests at a local server
service_accounts  the kubeconfig of a ServiceAccount
"""
