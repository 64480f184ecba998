# The package imports these names on first use: kvcluster/support/lazy.py reads this file at run time.

from kvcluster.cluster.in_process.aio import AsyncCluster as AsyncCluster
from kvcluster.cluster.in_process.sync import Cluster as Cluster
from kvcluster.cluster.processes.cluster import ProcessCluster as ProcessCluster
from kvcluster.cluster.processes.state import MemberProcess as MemberProcess
from kvcluster.cluster.status.members import MemberStatus as MemberStatus
