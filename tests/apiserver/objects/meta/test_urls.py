"""The rules for URLs that depend on the Kubernetes version."""

from __future__ import annotations

import pytest

from apiserver.features import find_features, using_features
from apiserver.objects.meta.values.urls import parse_request_uri


def test_only_old_versions_ignore_text_before_an_ip_literal():
    with using_features(find_features("1.34")):
        assert parse_request_uri("a://x[::1]").host == "[::1]"
    with using_features(find_features("1.37")):
        assert parse_request_uri("a://user@[::1]:80").host == "[::1]:80"
        with pytest.raises(ValueError, match="invalid IP-literal"):
            parse_request_uri("a://x[::1]")
