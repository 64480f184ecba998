"""The isolation of workloads: code that runs inside a node's namespaces.

It needs only the standard library and apiserver/sandbox, which has the container itself.

node_init     PID 1 of the node
supervisor    runs one workload on a node without namespaces
mounts        tmpfs volumes, and mounts that the host adds while containers run
no_cgroup     lets a rootless runc work without cgroups
"""
