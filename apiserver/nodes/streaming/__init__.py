"""The kubelet's streaming server for exec, attach and port-forward, over WebSocket and SPDY.

    client ══ WebSocket or SPDY ══ API server, which proxies bytes ══ kubelet, with this package ══ a process or port of the pod

One connection carries several streams. After a disconnect, the pod still gets the buffered input (streams.py).
The protocol depends on the client:

    kubectl, exec and attach        WebSocket, a channel byte before each message               channels.py
    kubectl, port-forward           SPDY in the messages of a WebSocket                         spdy_streams.py
    kubectl up to 1.29, client-go   SPDY on the connection itself                               spdy_streams.py

commands        serves exec and attach, which connect a client to the standard streams of a process
kubelet_server  the HTTP API of a kubelet, which the API server calls
ports           serves port-forward, which connects a client to the ports of a pod

Modules are loaded on first use, because most API servers serve no streams.

Upstream: k8s.io/kubelet/pkg/cri/streaming.
"""

lazy from apiserver.nodes.streaming.commands import is_stream_request, serve_attached, serve_command
lazy from apiserver.nodes.streaming.kubelet_server import KubeletServer, send_text
lazy from apiserver.nodes.streaming.ports import serve_ports
