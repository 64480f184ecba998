"""Real nodes: kubelets that run pods as processes or containers on the local host.

This package is an application. A cluster with `runtime="process"` or `runtime="cri"` reaches it through the hooks in
apiserver/applications.py. The pod lifecycle, which real nodes share with simulated nodes, is in apiserver/nodes.

nodes           runs the nodes of a cluster, with their network, Services and volumes
node_host       opens the pod network and the container runtimes; runs one container without a cluster
host_check      checks that the host can run a container runtime
kubelet/        the kubelet of one node
runtimes/       the container runtimes, and the namespaces in which their pods run
devices/        DRA drivers and device plugins
proxy/          kube-proxy and cluster DNS
policies/       the packet filter for NetworkPolicies

This file imports nothing, because the init process of each node imports the package and needs few of its modules.
"""
