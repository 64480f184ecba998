"""The replicated state machine: applies committed log entries deterministically. Upstream: server/etcdserver/apply.

applier     dispatches log entries by operation; entry point of the package
checks      validates requests before they enter the log
requests    requests as plain objects, with fast parsers
txn_plan    a parsed transaction, for checking and executing it
put_if      the compare-and-swap transaction, built without protobuf
kv, txn, lease, attributes, alarm, auth, membership    implement the operations
ranges      reads, on a view of the store
outcomes    counts failed compares, empty ranges and the like, for the report of a failed test
wire        encodes response bodies
state       the replicated state
applied     the result of applying a request, which the member hands from the applier to the RPC layer
ops         the operation codes of log entries, one byte each
"""

from kvcluster.apply import ops, txn_plan
from kvcluster.apply.alarm import NOSPACE, alarms_body
from kvcluster.apply.applied import Applied
from kvcluster.apply.applier import Applier, check_forwarded, find_revoked_lease
from kvcluster.apply.auth import check_access, check_keys, check_lease_keys, check_txn_access, encode_identity
from kvcluster.apply.checks import MAX_TXN_OPS, check_delete_range, check_put, check_range, check_txn, is_serializable
from kvcluster.apply.kv import encode_put
from kvcluster.apply.membership import Membership, MembershipChange, RaftAttributes, check_urls, encode_change
from kvcluster.apply.put_if import encode_put_if, plan_put_if
from kvcluster.apply.ranges import has_filters, omits_leases, scan_limit, select_range
from kvcluster.apply.requests import KeyRead, PutFields, parse_put, parse_range
from kvcluster.apply.state import State
from kvcluster.apply.txn_plan import TxnPlan, parse_txn, plan_txn
from kvcluster.apply.wire import encode_field, range_totals
