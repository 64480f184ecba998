"""The etcd version that this server reports.

Clients enable features by version, so it must not imply missing features. 3.5.13 and later promise watch progress
requests (kube-apiserver checks this), 3.6 the new fields of Status, and 3.7 RangeStream.

Upstream: api/version.
"""

from __future__ import annotations

from typing import Final

SERVER_VERSION: Final = "3.7.5"
CLUSTER_VERSION: Final = "3.7.0"
