"""Warns about NetworkPolicies that contradict the other objects. A denial alone is never a finding, because it may be meant."""

from __future__ import annotations

from collections.abc import Iterator
from itertools import pairwise
from typing import NamedTuple, cast
from weakref import WeakKeyDictionary

from apiserver.client import Object, key_of
from apiserver.diagnosis.dependents import template_of
from apiserver.diagnosis.kinds import (
    CRD,
    CREATORS,
    NAMESPACE,
    NETWORK_POLICY,
    POD,
    SERVICE,
    KubeObject,
    PodOrTemplate,
    is_kind,
)
from apiserver.diagnosis.known_objects import KnownObjects, is_custom
from apiserver.diagnosis.named_services import find_named_services, list_texts
from apiserver.diagnosis.verdicts import Obstacle, Severity
from apiserver.objects import api
from apiserver.objects.meta import find_field
from apiserver.objects.semantics.network_policies import (
    API_SERVER,
    DNS_PORT,
    Direction,
    Party,
    Peer,
    Policies,
    Policy,
    Ports,
    Route,
    Rule,
    find_target_port,
    list_served_ports,
    read_policy,
)
from apiserver.objects.semantics.services import is_headless

DNS_PORTS = (DNS_PORT, 5353)
"""The DNS pods of OpenShift listen on port 5353."""


WEBHOOK_KINDS = ("MutatingWebhookConfiguration", "ValidatingWebhookConfiguration")


class _Workload(NamedTuple):
    """A workload, or a pod without one. `services` are the Services that select its pods."""

    party: Party
    template: PodOrTemplate
    services: list[api.Service]


class _Mistake(NamedTuple):
    summary: str
    explanation: str


class _Application:
    """The policies and the workloads among the known objects."""

    def __init__(self, known: KnownObjects) -> None:
        built_in = [(kind, obj) for kind, obj in known if not is_custom(obj)]
        namespaces = {obj["metadata"]["name"]: obj for kind, obj in built_in if is_kind(obj, kind, NAMESPACE)}
        self.policies = Policies([obj for kind, obj in built_in if is_kind(obj, kind, NETWORK_POLICY)], namespaces.get)
        self.webhooks = [webhook for kind, obj in built_in for webhook in _list_webhooks(kind, cast(Object, obj))]
        self.workloads: list[_Workload] = []
        for kind, obj in built_in:
            if kind not in (*CREATORS, POD.name) or known.is_managed(obj):
                continue
            template = obj if is_kind(obj, kind, POD) else template_of(kind, obj)
            if not template.get("spec"):
                continue
            name, namespace = f"{kind.lower()}/{obj['metadata']['name']}", obj["metadata"]["namespace"]
            party = self.policies.describe_template(name, namespace, template)
            services = [
                service
                for other_kind, service in known.in_namespace(party.namespace)
                if is_kind(service, other_kind, SERVICE) and not is_custom(service) and _selects(service, party)
            ]
            self.workloads.append(_Workload(party, template, services))

    def list_matching(self, peer: Peer) -> list[Party]:
        """Returns the workloads that a peer covers. Cluster DNS counts as one."""
        parties = [*(workload.party for workload in self.workloads), self.policies.dns]
        return [party for party in parties if peer.matches(party)]


def _list_webhooks(kind: str, obj: Object) -> list[Object]:
    """Returns the admission webhooks of a configuration, or the conversion webhook of a CRD in the same form."""
    if kind in WEBHOOK_KINDS:
        return list(obj.get("webhooks") or ())
    if kind == CRD.name and (webhook := find_field(obj, "spec.conversion.webhook")):
        return [{**webhook, "name": f"that converts {obj['metadata']['name']}"}]
    return []


_applications: WeakKeyDictionary[KnownObjects, _Application] = WeakKeyDictionary()


def check_policy_rules(known: KnownObjects, kind: str, obj: KubeObject) -> Iterator[Obstacle]:
    """Warns about a NetworkPolicy that forgets DNS or a webhook, has the port of a Service, or has two peers for one."""
    if not is_kind(obj, kind, NETWORK_POLICY):
        return
    if known not in _applications:
        _applications[known] = _Application(known)
    application, policy = _applications[known], read_policy(obj)
    mistakes = [
        *_find_blocked_dns(application, policy),
        *_find_blocked_webhooks(application, policy),
        *_find_service_ports(application, policy),
        *_find_split_peers(application, policy),
    ]
    for mistake in dict.fromkeys(mistakes):
        yield Obstacle(mistake.summary, mistake.explanation, obj, Severity.WARNING)


def _find_blocked_dns(application: _Application, policy: Policy) -> Iterator[_Mistake]:
    """Finds a workload that needs the name of a Service, although none of its egress rules can allow DNS."""
    for party, template, _ in application.workloads:
        isolating = application.policies.list_isolating(party, "Egress")
        is_first = bool(isolating) and isolating[0].key == policy.key  # one warning is enough for all of them
        if not is_first or template["spec"].get("dnsPolicy") not in ("ClusterFirst", "ClusterFirstWithHostNet"):
            continue
        rules = [rule for other in isolating for rule in other.rules["Egress"]]
        if any(_may_allow_dns(application, rule) for rule in rules):
            continue
        named = {service.key for service in find_named_services(party.namespace, list_texts(template))}
        for server in application.workloads:
            has_rule = any(_names_pods(rule, server.party) for rule in rules)
            needed = [service for service in server.services if has_rule or key_of(service) in named]
            if needed and server.party is not party:
                name = needed[0]["metadata"]["name"]
                explanation = f"no egress rule allows port 53/UDP, so {party.name} cannot look up service/{name}"
                yield _Mistake("it blocks DNS", explanation)
                break


def _find_blocked_webhooks(application: _Application, policy: Policy) -> Iterator[_Mistake]:
    """Finds a webhook whose pods do not admit the API server. Its address is unknown, so any ipBlock counts."""
    for party, template, services in application.workloads:
        isolating = application.policies.list_isolating(party, "Ingress")
        if not isolating or isolating[0].key != policy.key:  # one warning is enough for all of them
            continue
        for webhook in application.webhooks:
            called = (webhook.get("clientConfig") or {}).get("service") or {}
            entries = [
                entry
                for service in services
                if key_of(service) == f"{called.get('namespace')}/{called.get('name')}"
                for entry in service["spec"].get("ports") or ()
                if entry["port"] == (called.get("port") or 443)
            ]
            port = find_target_port(entries[0], template["spec"]) if entries else None
            if port and application.policies.decide(API_SERVER, Route(party, port)).is_denied:
                explanation = (
                    f"no ingress rule admits the API server to port {port} of {party.name}, which serves the webhook "
                    f"{webhook['name']}; no selector matches the API server, so its calls from another node time out"
                )
                yield _Mistake("it blocks a webhook", explanation)
                break


def _may_allow_dns(application: _Application, rule: Rule) -> bool:
    """DNS servers differ between clusters. So a DNS port counts with any peer, and so does a peer that is not known."""
    dns = application.policies.dns
    if rule.ports:
        return any(rule.covers_port(dns, port, "UDP") for port in DNS_PORTS)
    if rule.covers_peer(dns):
        return True
    return any(peer.block is not None or not application.list_matching(peer) for peer in rule.peers)


def _find_service_ports(application: _Application, policy: Policy) -> Iterator[_Mistake]:
    """Finds a rule with the port of a Service, if the pods do not declare that port and no rule has the port behind it."""
    selected = [workload.party for workload in application.workloads if policy.selects(workload.party)]
    for direction, rules in policy.rules.items():
        siblings = {
            other.key: other for party in selected for other in application.policies.list_isolating(party, direction)
        }
        all_rules = [rule for other in siblings.values() for rule in other.rules[direction]]
        for server in application.workloads if selected else ():
            for rule in rules:
                if _is_for_server(policy, direction, rule, server.party):
                    yield from _compare_ports(rule, server, all_rules)


def _is_for_server(policy: Policy, direction: Direction, rule: Rule, server: Party) -> bool:
    return policy.selects(server) if direction == "Ingress" else _names_pods(rule, server)


def _compare_ports(rule: Rule, server: _Workload, all_rules: list[Rule]) -> Iterator[_Mistake]:
    spec = server.template["spec"]
    declared = {port["containerPort"] for port in list_served_ports(spec)}
    for service in server.services:
        for entry in () if is_headless(service["spec"]) else service["spec"].get("ports") or ():
            number, protocol, target = entry["port"], entry["protocol"], find_target_port(entry, spec)
            if target is None or number in (target, *declared) or Ports(protocol, number, number) not in rule.ports:
                continue
            if not any(other.covers_port(server.party, target, protocol) for other in all_rules):
                explanation = (
                    f"it allows port {number} of service/{service['metadata']['name']}, but policies apply to the port of "
                    f"the pod; did you mean {target}?"
                )
                yield _Mistake("it has the port of a Service", explanation)


def _find_split_peers(application: _Application, policy: Policy) -> Iterator[_Mistake]:
    """Finds a podSelector that selects nothing alone, but selects pods together with the namespaceSelector beside it."""
    pairs = [pair for rules in policy.rules.values() for rule in rules for pair in pairwise(rule.peers)]
    for of_pods, of_namespaces in (*pairs, *(reversed(pair) for pair in pairs)):
        is_only_pods = of_pods.block is None and of_pods.namespaces is None and not of_pods.pods.is_everything
        is_only_namespaces = of_namespaces.namespaces is not None and of_namespaces.pods.is_everything
        if not is_only_pods or not is_only_namespaces or application.list_matching(of_pods):
            continue
        if meant := application.list_matching(of_namespaces._replace(pods=of_pods.pods)):
            explanation = (
                f"namespaceSelector and podSelector are two peers, so every pod in {meant[0].namespace} is allowed; "
                f"to allow only {meant[0].name}, write them as one peer"
            )
            yield _Mistake("it allows a whole namespace", explanation)


def _names_pods(rule: Rule, party: Party) -> bool:
    """Whether a rule selects a party by its labels, and not only as one of all pods of a namespace."""
    return any(peer.block is None and not peer.pods.is_everything and peer.matches(party) for peer in rule.peers)


def _selects(service: api.Service, party: Party) -> bool:
    selector = service["spec"].get("selector")
    return bool(selector and selector.items() <= party.labels.items())
