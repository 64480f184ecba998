"""The isolation of workloads: code that runs inside a node's namespaces.

It needs only the standard library and apiserver/sandbox.

node_init     PID 1 of the node
launch        sets up a forked process and executes a container's command
supervisor    runs one workload on a node without namespaces
rootfs        the root file system of a container
mounts        tmpfs volumes, and mounts that the host adds while containers run
seccomp       isolates keyrings, rlimits and priorities
owners        makes chown to unmapped users a no-op
no_cgroup     lets a rootless runc work without cgroups
usage         CPU time and memory of workloads

The closest counterpart elsewhere is runc's libcontainer.
"""
