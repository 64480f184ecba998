"""Clusters whose members are local processes, as `kvcluster up` starts them.

cluster        ProcessCluster: starts, stops and replaces members
member_handle  one member, as its `member` returns it
layout         how many members the user has asked for, and where they listen
member_specs   the names, ports and flags of the members
state          the state directory, with the record, locks and logs; stopping a cluster from another process
leftovers      recognizes the files that a stopped cluster has left there
data_dir       the data directory
children       starts the processes
readiness      waits until they serve, or reports why they do not
connections    connects to them as an administrator
faults         crashes, pauses and network faults
links          the settings of the proxy that injects network faults
"""
