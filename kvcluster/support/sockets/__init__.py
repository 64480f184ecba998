"""Sockets: outgoing connections, listeners, and how they differ between operating systems.

dialing          outgoing TCP connections, and TCP keepalive
proxies          `no_proxy` for the clients of a local cluster
proxy_variables  the HTTP proxy that HTTPS_PROXY and NO_PROXY choose for a URL
listening        listening sockets, and the open file limit
local_socket     Unix sockets, or their substitute on systems without them
host_sockets     how systems differ in their ports and socket paths
forks            takes the sockets of servers away from forked children
paced_tls        backpressure for TLS connections
socket_probe     what Linux knows about the other end of a local connection
owners           whether the client of a loopback port belongs to this user
holders          finds that out by searching this user's processes, where the kernel does not tell
owner_filter     applies that check in an event loop
rejection        the response to the clients of other users
duplex           makes the two directions of a connection fail separately, as they do in Go
tunnels          opens a TCP connection through the proxy of a kubeconfig: by HTTP's CONNECT, or by SOCKS5 (RFC 1928 and RFC
                 1929)
"""
