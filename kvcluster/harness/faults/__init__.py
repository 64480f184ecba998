"""The rule engine of fault injection, which the store and the API server share. It knows no protocol.

rules         how often and for how long a fault applies
ledger        the faults that have had no effect yet, and the failures of the simulation
request_log   keeps the latest requests, and finds those that come nearest to a selection
handles       the handles of a rule and of a request log, asynchronous and blocking
checks        what the end of a test checks: the ledger, forgotten calls and failed callbacks
open_streams  the wait of a fault that acts on open streams, such as `drop_watches`, for a client that is still connecting

Each server brings its own requests, selections and effects: kvcluster/cluster/in_process/request_faults.py and
apiserver/server/fault_injection/.
"""
