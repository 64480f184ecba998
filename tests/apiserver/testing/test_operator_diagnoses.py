"""What a message says about an operator that never rests, or that misses the network."""

from __future__ import annotations

import pytest

from apiserver.testing.operator.idleness import find_frequent_request
from apiserver.testing.operator.network_errors import NO_NETWORK, explain_network_errors
from tests.apiserver.testing.client_samples import build_request

READS = ["GET sites", "GET sites", "GET configmaps/blog"]


@pytest.mark.parametrize(
    ("requests", "expected"),
    [
        pytest.param([*READS, "DELETE pods/blog", "POST pods"] * 5, "delete pods", id="replaced pod"),
        pytest.param([*READS, "PUT secrets/a", "POST pods", "POST pods"] * 5, "create pods", id="two writes"),
        pytest.param(["POST secrets"] * 9 + [*READS, "PUT pods/a"] * 5, "update pods", id="finished writes first"),
        pytest.param(["POST secrets"] * 3 + READS * 5, "list sites", id="loop of reads"),
        pytest.param([*READS * 5, "POST secrets"], "list sites", id="single write"),
        pytest.param([*READS, "POST events", "PUT leases/a"] * 5, "list sites", id="routine writes"),
        pytest.param(["POST events"], "none", id="nothing"),
    ],
)
def test_a_loop_is_named_after_the_most_frequent_write_that_is_part_of_it(requests: list[str], expected: str):
    assert find_frequent_request(build_request(*request.split()) for request in requests) == expected


@pytest.mark.parametrize(
    "line",
    [
        "dial tcp 192.0.2.1:443: connect: network is unreachable",
        "dial tcp: lookup example.com: no such host",
        "dial tcp: lookup example.com on [::1]:53: read udp [::1]:4711->[::1]:53: read: connection refused",
        "<urlopen error [Errno -3] Temporary failure in name resolution>",
        "socket.gaierror: [Errno -3] Try again",
        "Error: getaddrinfo EAI_AGAIN example.com",
        "java.net.UnknownHostException: example.com",
        "dns error: failed to lookup address information: Try again",
        "curl: (6) Could not resolve host: example.com",
    ],
)
def test_a_network_error_is_explained_only_in_a_network_namespace(line: str):
    assert explain_network_errors(["starting", line], has_own_network=True) == NO_NETWORK
    assert not explain_network_errors(["starting", line], has_own_network=False)


@pytest.mark.parametrize(
    "line", ["dial tcp 127.0.0.1:80: connect: connection refused", "FileNotFoundError: a", "could not resolve owner"]
)
def test_another_error_is_not_blamed_on_the_network(line: str):
    assert not explain_network_errors([line], has_own_network=True)
