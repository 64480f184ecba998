"""Fault injection and the request log: tests can make API requests fail, and inspect them.

    injector = ApiFaultInjector(server, clock)
    injector.faults.fail(verb="create", resource="jobs", status=500, times=2)
    injector.requests.count(verb="create", resource="jobs")

interceptor  attaches the request log and the faults to a server
request_log  records the requests
activity     reports whether a client is idle, and releases its Leases
reactions    tells a virtual clock when to wait for clients
faults       fails, delays, hangs, cuts or fences requests
watches      the open watches, logs and execs: drops, ends or silences them, or delays their events
matching     selects requests by verb, resource, name and client
replay       injects the faults of a baseline into the next server
rejections   the errors that Kubernetes sends for each status code
streams      response bodies that are cut or delayed
contents     decodes the objects in request and response bodies
outages      the API server is away, and then starts again

The rules, and the storage of the log, are those of the store: kvcluster/harness/faults/.
"""

from apiserver.server.fault_injection.activity import ClientActivity
from apiserver.server.fault_injection.faults import ApiFaults
from apiserver.server.fault_injection.interceptor import ApiFaultInjector
from apiserver.server.fault_injection.matching import FaultMatch
from apiserver.server.fault_injection.reactions import ReactionReporter
from apiserver.server.fault_injection.replay import SavedFault
from apiserver.server.fault_injection.request_log import LoggedRequest, RequestLog
