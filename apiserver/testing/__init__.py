"""What a test touches: a fake or a real cluster, and its commands.

kube              KubeCluster: what a test can do with any cluster
sync              LocalCluster: the fake cluster, which adds fault injection, virtual time and simulated nodes
aio               AsyncLocalCluster: the fake cluster in the caller's event loop
real/             a namespace of a real cluster, as a KubeCluster
applied           the objects of the argument `apply`, which the clusters of a process share
client_files      the kubeconfig and kubectl's cache of a fake cluster
session           restores the cluster of `kube_session` after each test
fixture           the logic of the pytest fixtures `kube` and `kube_session`
test_api          the methods of LocalCluster over HTTP, for tests in other languages
objects           the kubectl-like commands, such as apply, patch and wait
installation      applies an operator's manifests without what they presuppose
cert_manager      issues their certificates
operator/         runs an operator as a process, in the place of its pod
states            the states that `wait` accepts
waiting           waits until applied workloads have their pods
pod_logs          chooses a container, and reads its log
handles           nodes, pod rules, faults and the request log, as blocking objects
webhooks          points webhook manifests at a local server
service_accounts  the kubeconfig of a ServiceAccount
"""
