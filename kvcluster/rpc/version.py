"""The etcd version that this server reports.

Clients enable features by version, so it must not imply missing features. 3.5.13 and later promise watch progress
requests (kube-apiserver checks this), and 3.6 the new fields of Status. 3.7 would promise different responses
(keys_only without leases); its RangeStream is served anyway.

Upstream: api/version.
"""

from __future__ import annotations

from typing import Final

SERVER_VERSION: Final = "3.6.6"
CLUSTER_VERSION: Final = "3.6.0"
