"""Lets tests inspect the requests to an API server, and make requests fail.

    traffic = Traffic(server, clock)
    traffic.faults.fail(verb="create", resource="jobs", status=500, times=2)
    traffic.requests.count(verb="create", resource="jobs")

interceptor  connects the journal and the faults to a server
request_log  records the requests
faults      makes requests fail, wait or break
watches     makes watches break, expire, or get their events late
matching    selects requests by verb, resource, name and client
rules       how often and how long a fault applies
rejections    the errors that Kubernetes sends for each status
streams     response bodies that break or wait
contents    reads the objects in bodies
"""

from apiserver.server.fault_injection.faults import Faults
from apiserver.server.fault_injection.interceptor import Traffic
from apiserver.server.fault_injection.request_log import Journal, LoggedRequest
from apiserver.server.fault_injection.rules import FaultRule
