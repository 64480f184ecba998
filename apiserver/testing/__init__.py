"""What a test touches: a fake or a real cluster, and its commands.

The cluster classes:

kube            KubeCluster: what a test can do with any cluster. Read its docstring first
kube_async      AsyncKubeCluster: the same for coroutines
local           LocalCluster: the fake cluster, which adds fault injection, virtual time and simulated nodes
local_async     AsyncLocalCluster: the same for coroutines
method_marks    how a method tells `explore` its effect, and keeps the test API from serving it
guesses         what to write instead of the names that new users guess
states          the states that `wait` accepts
handles/        what the methods return: nodes, devices, selections of pods and the request log

Their backends:

backend         what these classes need of a fake or a real cluster
local_backend/  LocalBackend, the fake backend, and its collaborators
real/           a namespace of a real cluster: its backend and its two classes

The work behind the methods:

commands/       the kubectl-like commands, such as apply, install and wait
manifests/      prepares manifests for these commands: Helm charts, certificates, webhooks and CRDs
pod_streams/    `exec` and `port_forward`
client_env/     the environment of the clients under test: `env`, its guards, kubeconfigs and tokens
processes/      runs a user's process in the place of a container
operator/       runs an operator as such a process
pod_network/    connects these processes
failures/       the messages and the report of a failed test

The ways to get a cluster:

fixtures/       the logic of the pytest fixtures `kube` and `kube_session`
test_api        the methods of LocalCluster over HTTP, for tests in other languages
access          the interface of the fake cluster for applications
"""
