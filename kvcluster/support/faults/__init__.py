"""The rule engine of fault injection, which the store and the API server share. It knows no protocol.

rules        how often and for how long a fault applies, and the check that it had an effect
request_log  keeps the latest requests, and finds those that come nearest to a selection
handles      the blocking forms of a rule, of a request log and of a cluster with faults

Each server brings its own requests, selections and effects: kvcluster/cluster/in_process/request_faults.py and
apiserver/server/fault_injection/.
"""
