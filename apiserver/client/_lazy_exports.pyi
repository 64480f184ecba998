# The package imports these names on first use: kvcluster/support/lazy.py reads this file at run time.

from apiserver.client.http_transport import HttpTransport as HttpTransport
