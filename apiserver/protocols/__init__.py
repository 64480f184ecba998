"""Streaming and transport protocols between the API server, nodes and clients. Each module can be used on its own.

upgrading       the server side of an HTTP connection upgrade
requesting      its client side: a request on a connection that the caller keeps
web_sockets     the server side of a WebSocket
spdy            SPDY, the protocol of `kubectl exec` and `port-forward`, sans I/O
forwarding      TCP and UDP port forwarding from the host
descriptors     reading of pipes and terminals
kubelet_socket  the Unix socket through which the API server reaches a local kubelet
pod_usage       the CPU and memory usage of pods, as a kubelet reports it
method_calls    calls of Python methods with the JSON arguments of a request
capability_url  authentication by a token in the URL
"""
