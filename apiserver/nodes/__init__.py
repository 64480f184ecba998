"""Simulated and real nodes. All of them are clients of the API server.

simulated      nodes that report pod status without running containers, like those of kwok
kubelet        the kubelet of a real node
runtimes       the container runtimes of real nodes
devices        DRA drivers and device plugins on real nodes
pods           the pod lifecycle, shared by real and simulated nodes
registration   node registration and lease renewal
reports        conditions, events and admission checks, shared by real and simulated nodes
streaming      the kubelet's exec, attach and port-forward endpoints
proxy          kube-proxy and cluster DNS
"""
