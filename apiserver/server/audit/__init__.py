"""The audit log: a file that records the requests to the API server, according to an audit policy.

policy    reads the policy, and finds the rule for a request
auditor   logs the events of each request
log_file  writes and rotates the file

This package is loaded only with `--audit-log-path`.

Upstream: apiserver/pkg/audit.
"""

from apiserver.server.audit.auditor import Auditor
from apiserver.server.audit.log_file import LogFile
from apiserver.server.audit.policy import AuditPolicy, load_policy
