# The package imports these names on first use: kvcluster/support/lazy.py reads this file at run time.

from apiserver.server.assembly.identity import Credentials as Credentials
from apiserver.server.assembly.in_process import InProcessTransport as InProcessTransport
from apiserver.server.assembly.listener import Listener as Listener
from apiserver.server.assembly.server import ApiServer as ApiServer
from apiserver.server.assembly.server import SavedServer as SavedServer
from apiserver.server.assembly.server import connect_to_store as connect_to_store
from apiserver.server.auth import User as User
