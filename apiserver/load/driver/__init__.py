"""The load tester's driver for Kubernetes: it runs the model of kvcluster/bench/model.py against any API server.

    driver      sets a run up, and cleans up after it       servers     addresses, credentials and requests
    objects     the objects of a run, and their selectors   pods        keeps the pods of a run off real nodes
    requests    writes and reads, through bounded pools     reflector   watchers that behave like client-go's
    contents    checks the object of an event               connection  HTTP/1.1 on one socket
    encodings   JSON and protobuf                           isolation   keeps the objects from acting on others
    http2       HTTP/2 on one socket                    failover    chooses a server during an outage
    allocations  removes the values that only one object can have

kvcluster/bench loads this package by name, and only for a test of Kubernetes.
"""

from apiserver.load.driver.driver import KubernetesDriver as make_driver
from apiserver.load.driver.servers import open_readers

__all__ = ["open_readers", "make_driver"]
