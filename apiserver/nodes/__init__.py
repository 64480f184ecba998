"""Simulated nodes, and what they share with real nodes (apiserver/real_nodes). Nodes are clients of the API server.

simulated      nodes that report pod status without running containers, like those of kwok
pods           the pod lifecycle
runtime        the interface of a container runtime, with the types in which the lifecycle sees containers
registration   node registration and lease renewal
reports        conditions, events and admission checks
prober         the HTTP, TCP and gRPC requests of probes and hooks
handlers       runs probes and hooks in a real container
volumes        the volumes of a pod with real containers
node_files     the file system of one node, for hostPath volumes and device drivers
standard_files the content of the files that every node has, such as /etc/hosts
host_resolver  the host's DNS settings
process_specs  the variables and the user of a container that runs the host's programs
memory_limits  kills containers that exceed their memory limit
stand_ins      real processes in the place of simulated containers
network_view   the cached objects that decide where a connection goes
endpoint_lag   keeps a terminating pod behind its Services for a moment
cluster_dns    the cluster's DNS server
stdio          the pipes and terminals of real processes
streaming      the kubelet's exec, attach and port-forward endpoints
"""
