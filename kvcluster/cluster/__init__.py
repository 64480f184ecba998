"""Multi-member etcd clusters for tests and local development.

`Cluster` runs in a background thread, `AsyncCluster` in the caller's event loop, and `ProcessCluster` as local
processes. They are imported lazily, because stopping a cluster of processes needs none of them.

in_process/     Cluster and AsyncCluster
processes/      ProcessCluster
status/         the status, the logs and the timeline of a running cluster
methods         the methods that AsyncCluster and ProcessCluster share
member_handle   the methods that the handles of their members share
faults          implements those that inject faults
shortcuts       implements those that read and write strings
roles           resolves "leader" and "follower" to members
replacement     replaces a lost member
lasting_faults  the faults that are a state of the cluster, such as a partition, and the handles that end them

Upstream: etcd's tests/framework.
"""

from kvcluster.support.errors import ClusterError
lazy from kvcluster.cluster.in_process.aio import AsyncCluster
lazy from kvcluster.cluster.in_process.sync import Cluster
lazy from kvcluster.cluster.processes.cluster import ProcessCluster
lazy from kvcluster.cluster.processes.state import MemberProcess
lazy from kvcluster.cluster.status.members import MemberStatus
