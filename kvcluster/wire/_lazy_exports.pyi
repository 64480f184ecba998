# The package imports these names on first use: kvcluster/support/lazy.py reads this file at run time.

from kvcluster.wire.client import CLIENT_LIMITS as CLIENT_LIMITS
from kvcluster.wire.client import ClientConnection as ClientConnection
from kvcluster.wire.client import ClientStream as ClientStream
from kvcluster.wire.client import Outcome as Outcome
from kvcluster.wire.limits import WireLimits as WireLimits
from kvcluster.wire.pipeline import Pipeline as Pipeline
from kvcluster.wire.server import ServerConnection as ServerConnection
