"""`kube.exec` and `kube.port_forward`. They are clients of the API server, as kubectl is, so they work on every cluster.

targets        the pod and the port that a reference stands for
sockets        opens a WebSocket to a subresource of a pod
commands       exec
port_forward   a local port whose connections lead to a pod
"""
