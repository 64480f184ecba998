"""Load tests of Kubernetes API servers, over HTTP/1.1 with aiohttp.

api          the HTTP client: addresses, credentials, errors
objects      the resources that can be written, and the objects of a run
lines        parses the lines of a watch, once for all informers
informers    list and watch, and count the events
writing      creates, updates and deletes objects
"""

from kvcluster.bench.kube.informers import Informers
from kvcluster.bench.kube.writing import ObjectWriter
