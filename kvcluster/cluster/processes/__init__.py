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

Further modules:

loss_reports  the messages about data or a quorum that is gone for good, or would be
losses        where the data of a cluster of processes is, and what is lost when its members exit
orphans       finds the processes of a cluster whose state directory was deleted
reserve       a file that keeps space free for the records of a state directory
"""
