"""Reads and writes bbolt files, so that snapshots are interchangeable with etcd's. Upstream: go.etcd.io/bbolt."""

from kvcluster.bolt.reader import BoltError, BoltReader, Database
from kvcluster.bolt.versions import REVISION, StoredVersions
from kvcluster.bolt.writer import BoltWriter
