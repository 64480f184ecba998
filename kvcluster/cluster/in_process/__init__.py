"""Clusters whose members run in the caller's process, on an in-memory network.

aio               AsyncCluster
sync              Cluster: its blocking form, which runs an AsyncCluster in a background thread
guesses           what to write instead of the names that new users guess
handles           the request log, as both classes return it
member_handles    one member, as `member` of both classes returns it
members           the members: one driver each
member_control    starts, stops and ticks them
membership        adds members to a running cluster
leaders           finds the leader, and waits for one
listeners         client ports and their URLs
snapshots         saves and restores the state of all members
faults            faults of members and of the network
request_faults    faults of single requests
request_log       the requests that clients have sent
request_matching  selects requests, for faults and for queries of the log
interceptor       passes each request through the log and the fault rules

Further modules:

clients        tells the clients of an in-process store apart, for fault rules and for the request log
evidence       what the report of a failed test reads of an in-process cluster
settings       which fields of a ServerConfig an in-process cluster honors, and which of its timeouts the cluster shortens
storage_stall  what a request to a member does while that member's storage stalls, as during a defragmentation of etcd
"""
