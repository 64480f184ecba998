"""Validation, defaults and table rows of EndpointSlice (discovery.k8s.io/v1)."""

from __future__ import annotations

from tests.apiserver.objects.kinds.cases import accepted, defaults, rows, validation

test_validation = validation("""
EndpointSlice
addressType = "IPv6"
endpoints = [{"addresses": ["10.0.0.1"]}]
> endpoints[0].addresses: Invalid value: "10.0.0.1": must be an IPv6 address

EndpointSlice
addressType = "IPv6"
endpoints = [{"addresses": ["::ffff:127.0.0.1"]}]
> endpoints[0].addresses[0]: Invalid value: "::ffff:127.0.0.1": must not be an IPv4-mapped IPv6 address

EndpointSlice
addressType = "IPv6"
endpoints = [{"addresses": ["2001:DB8::1", "fe80::1%eth0", "::1"]}]
> endpoints[0].addresses[0]: Invalid value: "2001:DB8::1": must be in canonical form ("2001:db8::1")
> endpoints[0].addresses[1]: Invalid value: "fe80::1%eth0": must be a valid IP address, (e.g. 10.9.8.7 or 2001:db8::ffff)
> endpoints[0].addresses[2]: Invalid value: "::1": may not be in the loopback range (127.0.0.0/8, ::1/128)

EndpointSlice
endpoints = []
then addressType = "IPv6"
> addressType: Invalid value: "IPv6": field is immutable

EndpointSlice
addressType = "FQDN"
endpoints = [{"addresses": ["a", "a.example.com."]}]
> endpoints[0].addresses[0]: Invalid value: "a": should be a domain with at least two segments separated by dots
""")

test_accepted = accepted("""
apiVersion: discovery.k8s.io/v1
kind: EndpointSlice
metadata: {name: es, labels: {kubernetes.io/service-name: example}}
addressType: IPv4
ports: [{name: http, protocol: TCP, port: 80}, {name: https, port: 443, appProtocol: https}]
endpoints: [{addresses: ["10.1.2.3"], conditions: {ready: true}, hostname: pod-1, nodeName: node-1, zone: us-west2-a, hints: {forZones: [{name: a}], forNodes: [{name: n}]}, targetRef: {kind: Pod, name: p}}]
""")

test_defaults = defaults(
    "discovery.k8s.io/v1 endpointslices",
    ("ports", [{"port": 80}], [{"port": 80, "name": "", "protocol": "TCP"}]),
    ("endpoints", None, None),
)

test_rows = rows(
    "discovery.k8s.io/v1 endpointslices",
    (
        {"addressType": "IPv4", "ports": [{"port": 80}], "endpoints": [{"addresses": ["10.0.0.1"]}]},
        ["x", "IPv4", "80", "10.0.0.1", "5m"],
    ),
)
