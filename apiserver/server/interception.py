"""The interface of the API server for applications that stand in the path of a client's requests.

`explore` wraps the handler of a server to inject its faults, and reads the request log. `apiserver load` wraps it to follow
a client's watches, and writes objects straight to the store. Applications import no other module of `apiserver.server`.
"""

from apiserver.server.auth.user import MASTERS, User
from apiserver.server.fault_injection import ApiFaultInjector, ApiFaults, FaultMatch, LoggedRequest
from apiserver.server.fault_injection.activity import ROUTINE_RESOURCES
from apiserver.server.fault_injection.contents import object_name, read_body, sent_name
from apiserver.server.http import (
    BodyStream,
    Request,
    Response,
    SelectionPredicate,
    Serve,
    StreamSink,
    decode_content,
    error_response,
    is_builtin_component,
    parse_bool,
    parse_number,
    parse_selection,
)
from apiserver.server.storage import EncodedLines, Stored, WatchCache, encode_value
