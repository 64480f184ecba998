"""The network between the real processes of simulated pods. Read `network` first.

    process ─ eth0 ══ veth ══ router, in the cluster's event loop ══ veth ══ eth0 ─ process
                                 ╚══ the gateway: sockets of this process for DNS, the API server and `route_service`

The kernel does TCP and UDP at both ends. So a closed port refuses, a dropped connection hangs, and a server sees its client's
address. The router only decides about the first packet of each connection, and translates the addresses of the others.

network    the links of the pods, and the lifetime of everything else
links      the end of the network that belongs to one pod
decisions  what happens to a new connection, and why
router     reads, translates and writes the packets
flows      the table of connections
packets    the formats of packets
gateway    the servers that are no pods
lookups    why a name has no address
attempts   the connections that have failed, for the failure report

docs/decisions/0067-a-router-for-processes.md has the reasons.
"""
