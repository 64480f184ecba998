"""ReplicaSets and ReplicationControllers. Upstream: pkg/controller/replicaset.

controller  keeps the desired number of pods running
replicas    caches what a reconcile has computed for each pod
"""
