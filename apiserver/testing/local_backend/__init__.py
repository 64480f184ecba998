"""The backend of the fake cluster. `LocalBackend` starts and stops it, and has one collaborator for each other subject.

backend            LocalBackend: validates the arguments, assembles the collaborators, and starts and stops the cluster
planes             Planes: the front, and the control plane that is behind it now
endpoint           LocalEndpoint: the URL, credentials and kubeconfigs for clients
accounts           LocalAccounts: the tokens of ServiceAccounts, and the check that clients use them
cluster_time       ClusterTime: the clock, and the waits until the cluster is idle
calls              ClusterCalls: lets each call of a test see the effects of the calls before it
pending_reactions  PendingReactions: what processes have yet to do about a change, for the second check of a wait
initial_objects    InitialObjects: the objects of the arguments `install` and `apply`
commands           PlaneCommands: the kubectl-like commands for each control plane
operators          Operators: the operators that run against the cluster
log_followers      lets `write_log` wait until its lines have left the API server
pod_selection      rejects a selector of `kube.pods` that names an object
pod_storage        PodStorage: the files in the volumes of pods, of which a snapshot has a copy
reports            Reports: what the cluster has recorded for warnings and failure reports
failure_report     reads the cluster for the report of a failed test
snapshots          ClusterSnapshots: snapshots, the baseline, and the restore

No collaborator knows the LocalBackend. Each gets the parts that it needs as arguments. Only `failure_report` reads all of it.
"""

from apiserver.testing.local_backend.backend import LocalBackend, add_extra_mounts, fail_unknown_outcomes

__all__ = ["LocalBackend", "add_extra_mounts", "fail_unknown_outcomes"]
