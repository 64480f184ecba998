"""IP addresses and networks in fields, with the errors of a real kube-apiserver."""

from __future__ import annotations

import pytest

from apiserver.objects.meta import cidr_error, ip_error

NO_IP = "must be a valid IP address, (e.g. 10.9.8.7 or 2001:db8::ffff)"
NO_CIDR = "must be a valid CIDR value, (e.g. 10.9.8.0/24 or 2001:db8::/64)"


@pytest.mark.parametrize(
    ("text", "problem"),
    [
        ("1.2.3.4", ""),
        ("2001:DB8::1", ""),
        ("fe80::1%eth0", NO_IP),
        ("1.2.3.4%eth0", NO_IP),
        ("1.2.3.4/32", NO_IP),
        ("", NO_IP),
        ("010.2.3.4", "must not have leading 0s"),
        ("00001::1", "must not have leading 0s"),
        ("::ffff:1.2.3.4", "must not be an IPv4-mapped IPv6 address"),
    ],
)
def test_addresses(text: str, problem: str):
    assert ip_error(text) == problem


@pytest.mark.parametrize(
    ("text", "problem"),
    [
        ("1.2.3.0/24", ""),
        ("::/0", ""),
        ("1.2.3.0", NO_CIDR),
        ("1.2.3.0/", NO_CIDR),
        ("1.2.3.0/255.255.255.0", NO_CIDR),
        ("1.2.3.0/0.0.0.255", NO_CIDR),
        ("fe80::1%eth0/64", NO_CIDR),
        ("1.2.3.0/33", NO_CIDR),
        ("1.2.3.0/024", "must not have leading 0s in IP or prefix length"),
        ("1.2.3.4/24", "must not have bits set beyond the prefix length"),
        ("::ffff:1.2.3.0/120", "must not have an IPv4-mapped IPv6 address"),
    ],
)
def test_networks(text: str, problem: str):
    assert cidr_error(text) == problem


def test_the_canonical_form_is_required_in_newer_kinds():
    assert ip_error("2001:DB8::1", is_canonical=True) == 'must be in canonical form ("2001:db8::1")'
    assert cidr_error("2001:DB8::/32", is_canonical=True) == 'must be in canonical form ("2001:db8::/32")'
