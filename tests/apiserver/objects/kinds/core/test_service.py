"""Validation, warnings, table rows and updates of Service (v1)."""

from __future__ import annotations

from apiserver.objects.kinds.decoding import decode_body
from apiserver.objects.meta import deep_copy, encode, strategic_merge
from tests.apiserver.objects.kinds.cases import accepted, cells, create, defaulted, find, update, validation, warnings

test_validation = validation("""
Service ClusterIP
spec.ports = [{"port": 80, "name": "a"}, {"port": 80, "name": "b"}]
> spec.ports[1]: Duplicate value: {"Name":"","Protocol":"TCP","AppProtocol":null,"Port":80,"TargetPort":0,"NodePort":0}

Service ClusterIP
spec.ports.0.nodePort = 30000
> spec.ports[0].nodePort: Forbidden: may not be used when `type` is 'ClusterIP'

Service ClusterIP
spec.type = "Odd"
> spec.type: Unsupported value: "Odd": supported values: "ClusterIP", "ExternalName", "LoadBalancer", "NodePort"

Service ClusterIP
spec.clusterIP = "x"
> spec.clusterIPs[0]: Invalid value: "x": must be a valid IP address, (e.g. 10.9.8.7 or 2001:db8::ffff)

Service ClusterIP
spec.clusterIP = "None"
spec.clusterIPs = ["None", "None"]
> spec.clusterIPs: Invalid value: ["None","None"]: 'None' must be the first and only value
> spec.clusterIPs[1]: Invalid value: "None": must be a valid IP address, (e.g. 10.9.8.7 or 2001:db8::ffff)

Service ClusterIP
spec.clusterIP = "fd00::1"
spec.ipFamilies = ["IPv4"]
> spec.clusterIPs[0]: Invalid value: "fd00::1": expected an IPv4 value as indicated by `ipFamilies[0]`

Service ClusterIP
spec.ipFamilies = ["IPv5"]
> spec.ipFamilies[0]: Unsupported value: "IPv5": supported values: "IPv4", "IPv6"

Service ClusterIP
spec.externalIPs = ["127.0.0.1"]
> spec.externalIPs[0]: Invalid value: "127.0.0.1": may not be in the loopback range (127.0.0.0/8, ::1/128)

Service ClusterIP
spec.loadBalancerClass = "a/b"
> spec.loadBalancerClass: Forbidden: may only be used when `type` is 'LoadBalancer'

Service ClusterIP
spec.sessionAffinity = "ClientIP"
spec.sessionAffinityConfig = {"clientIP": {"timeoutSeconds": 0}}
> spec.sessionAffinityConfig.clientIP.timeoutSeconds: Invalid value: 0: must be greater than 0 and less than 86400

Service NodePort
spec.clusterIP = "None"
> spec.clusterIPs[0]: Invalid value: "None": may not be set to 'None' for NodePort services

Service LoadBalancer
spec.healthCheckNodePort = 30000
> spec.healthCheckNodePort: Invalid value: 30000: may only be set when `type` is 'LoadBalancer' and `externalTrafficPolicy` is 'Local'

Service LoadBalancer
spec.loadBalancerSourceRanges = ["10.0.0.0"]
> spec.LoadBalancerSourceRanges[0]: Invalid value: "10.0.0.0": must be a valid CIDR value, (e.g. 10.9.8.0/24 or 2001:db8::/64)

Service ExternalName
unset spec.externalName
> spec.externalName: Required value

Service ClusterIP
spec.clusterIP = "10.96.0.5"
then spec.clusterIP = "10.96.0.6"
then spec.clusterIPs = ["10.96.0.6"]
> spec.clusterIPs[0]: Invalid value: ["10.96.0.6"]: may not change once set

Service ClusterIP
then status = {"loadBalancer": {"ingress": [{"ip": "1.2.3.4"}]}}
> status.loadBalancer.ingress: Forbidden: may only be used when `spec.type` is 'LoadBalancer'

Service LoadBalancer
then status = {"loadBalancer": {"ingress": [{"ip": "x"}, {"hostname": "1.2.3.4"}]}}
> status.loadBalancer.ingress[0].ip: Invalid value: "x": must be a valid IP address, (e.g. 10.9.8.7 or 2001:db8::ffff)
> status.loadBalancer.ingress[1].hostname: Invalid value: "1.2.3.4": must be a DNS name, not an IP address

Service LoadBalancer
metadata.annotations = {"service.kubernetes.io/topology-mode": "Auto", "service.kubernetes.io/topology-aware-hints": "Disabled", "service.beta.kubernetes.io/load-balancer-source-ranges": "a"}
> metadata.annotations[service.kubernetes.io/topology-mode]: Invalid value: "Auto": must match annotations[service.kubernetes.io/topology-aware-hints] when both are specified
> metadata.annotations[service.beta.kubernetes.io/load-balancer-source-ranges]: Invalid value: "a": must be a valid CIDR value, (e.g. 10.9.8.0/24 or 2001:db8::/64)

Service LoadBalancer
spec.ports = [{"port": 10250}]
""")


test_accepted = accepted("""
apiVersion: v1
kind: Service
metadata: {name: lb}
spec: {type: LoadBalancer, loadBalancerIP: 1.2.3.4, loadBalancerSourceRanges: [10.0.0.0/8], externalTrafficPolicy: Local, sessionAffinity: ClientIP, ports: [{name: http, port: 80, targetPort: http, appProtocol: kubernetes.io/h2c}, {name: dns, port: 53, protocol: UDP}], selector: {a: b}, trafficDistribution: PreferClose}
""")


test_warnings = warnings(
    "v1 services",
    (
        {"metadata": {"name": "x"}, "spec": {"clusterIPs": ["None"], "externalIPs": ["10.0.0.1"]}},
        ["spec.externalIPs is ignored for headless services"],
    ),
)


def test_row():
    spec = {"type": "NodePort", "clusterIP": "10.96.0.1", "ports": [{"port": 80, "nodePort": 30080, "protocol": "TCP"}]}
    assert cells("v1 services", {"spec": spec}) == [
        "x", "NodePort", "10.96.0.1", "<none>", "80:30080/TCP", "5m", "<none>",
    ]  # fmt: skip
    assert cells("v1 services", {"spec": {"type": "LoadBalancer", "selector": {"b": "1", "a": "2"}}})[3:] == [
        "<pending>", "<none>", "5m", "a=2,b=1",
    ]  # fmt: skip


def test_updates_can_omit_allocated_addresses_and_node_ports():
    services = find("v1 services")
    service = create(services, {"metadata": {}, "spec": {"type": "NodePort", "ports": [{"port": 80}]}})
    service["spec"].update(clusterIP="10.96.0.7", clusterIPs=["10.96.0.7"])
    service["spec"]["ports"][0]["nodePort"] = 30080
    ports = [{"port": 81}, {"port": 80, "name": "other"}]  # a port is known by its name, here the empty one
    sent = decode_body(services, encode({"spec": {"type": "NodePort", "ports": ports}})).obj
    services.defaults(sent)
    services.prepare_update(sent, service)
    assert (sent["spec"]["clusterIP"], sent["spec"]["clusterIPs"]) == ("10.96.0.7", ["10.96.0.7"])
    assert [port.get("nodePort") for port in sent["spec"]["ports"]] == [30080, None]
    assert update(services, service, "spec.clusterIP", "10.96.0.8") != []


def test_external_name_services_lose_their_cluster_ip():
    services = find("v1 services")
    service = create(services, {"metadata": {}, "spec": {"ports": [{"port": 80}]}})
    service["spec"].update(clusterIP="10.96.0.7", clusterIPs=["10.96.0.7"])
    sent = decode_body(services, b'{"spec":{"type":"ExternalName","externalName":"a.b"}}').obj
    services.defaults(sent)
    services.prepare_update(sent, service)
    assert sent["spec"] == {"type": "ExternalName", "externalName": "a.b", "sessionAffinity": "None"}


def test_changing_the_type_removes_fields_of_the_old_type():
    services = find("v1 services")
    service = create(services, {"metadata": {}, "spec": {"type": "LoadBalancer", "ports": [{"port": 80}]}})
    service["spec"]["ports"][0]["nodePort"] = 30080
    service["spec"].update(clusterIP="10.96.0.7", clusterIPs=["10.96.0.7"])
    patched = strategic_merge(service, {"spec": {"type": "ClusterIP"}}, services.schema)
    patched = deep_copy(patched)
    services.defaults(patched)
    services.prepare_update(patched, service)
    assert services.validate(patched) + services.validate_update(patched, service) == []
    assert patched["spec"]["ports"] == [{"port": 80, "protocol": "TCP", "targetPort": 80}]
    assert patched["spec"]["clusterIP"] == "10.96.0.7"
    assert not {"allocateLoadBalancerNodePorts", "externalTrafficPolicy"} & patched["spec"].keys()


def test_default_ip_mode_of_load_balancers():
    ingress = [{"ip": "10.0.0.1"}, {"ip": "10.0.0.2", "ipMode": "Proxy"}, {"hostname": "h"}]
    service = defaulted(
        "v1 services", {"spec": {"type": "LoadBalancer"}, "status": {"loadBalancer": {"ingress": ingress}}}
    )
    assert [entry.get("ipMode") for entry in service["status"]["loadBalancer"]["ingress"]] == ["VIP", "Proxy", None]
