"""Validation of ValidatingWebhookConfiguration (admissionregistration.k8s.io/v1)."""

from __future__ import annotations

from tests.apiserver.objects.kinds.cases import accepted, validation

test_validation = validation("""
ValidatingWebhookConfiguration
webhooks.0.name = "short"
webhooks.0.sideEffects = "Some"
webhooks.0.timeoutSeconds = 60
webhooks.0.admissionReviewVersions = ["v9"]
webhooks.0.clientConfig = {"url": "http://x"}
> webhooks[0].name: Invalid value: "short": should be a domain with at least three segments separated by dots
> webhooks[0].sideEffects: Unsupported value: "Some": supported values: "None", "NoneOnDryRun"
> webhooks[0].timeoutSeconds: Invalid value: 60: the timeout value must be between 1 and 30 seconds
> webhooks[0].clientConfig.url: Invalid value: "http": 'https' is the only allowed URL scheme; desired format: https://host[/path]
> webhooks[0].admissionReviewVersions: Invalid value: ["v9"]: must include at least one of v1, v1beta1

ValidatingWebhookConfiguration
webhooks.0.clientConfig = {"url": "https://[::1"}
> webhooks[0].clientConfig.url: Required value: url must be a valid URL: parse "https://[::1": missing ']' in host…

ValidatingWebhookConfiguration
webhooks.0.clientConfig = {"service": {"namespace": "a", "name": "b", "path": "a//B/"}}
> webhooks[0].clientConfig.service.path: Invalid value: "a//B/": must start with a '/'
> webhooks[0].clientConfig.service.path: Invalid value: "a//B/": segment[0] may not be empty
> webhooks[0].clientConfig.service.path: Invalid value: "a//B/": segment[1] may not be empty
> webhooks[0].clientConfig.service.path: Invalid value: "a//B/": segment[2]: a lowercase RFC 1123 subdomain…

ValidatingWebhookConfiguration
webhooks.0.matchConditions = [{"name": "a", "expression": "object.metadata.name"}, {"name": "b", "expression": "size(object)"}, {"name": "c", "expression": "pod"}]
> webhooks[0].matchConditions[0].expression: Invalid value: "object.metadata.name": must evaluate to bool but got dyn
> webhooks[0].matchConditions[1].expression: Invalid value: "size(object)": must evaluate to bool but got int
> webhooks[0].matchConditions[2].expression: Invalid value: "pod": compilation failed: ERROR: <input>:1:1: undeclared reference to 'pod'…

ValidatingWebhookConfiguration
webhooks.0.rules = [{"apiGroups": [""], "apiVersions": ["v1"], "operations": ["CREATE"], "resources": ["*", "pods", "pods/*", "pods/log", "*/scale", "x/scale", "x/y"]}]
> webhooks[0].rules[0].resources[3]: Invalid value: "pods/log": if 'pods/*' is present, must not specify pods/log
> webhooks[0].rules[0].resources[5]: Invalid value: "x/scale": if '*/scale' is present, must not specify x/scale
> webhooks[0].rules[0].resources: Invalid value: ["*","pods","pods/*","pods/log","*/scale","x/scale","x/y"]: if '*' is present, must not specify other resources without subresources
""")

test_accepted = accepted("""
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingWebhookConfiguration
metadata: {name: w}
webhooks:
- {name: pod-policy.example.com, rules: [{apiGroups: [""], apiVersions: [v1], operations: [CREATE, UPDATE], resources: ["pods", "pods/*", "*/scale"], scope: Namespaced}], clientConfig: {service: {namespace: example-namespace, name: example-service, path: /my-path, port: 1234}, caBundle: Zm9v}, admissionReviewVersions: [v1, v1beta1], sideEffects: None, timeoutSeconds: 5, matchConditions: [{name: exclude-leases, expression: "!(request.resource.group == 'coordination.k8s.io')"}], namespaceSelector: {matchExpressions: [{key: runlevel, operator: NotIn, values: ["0","1"]}]}}
- {name: empty-path.example.com, clientConfig: {service: {namespace: a, name: b, path: ""}}, admissionReviewVersions: [v1], sideEffects: None}
- {name: root-path.example.com, clientConfig: {service: {namespace: a, name: b, path: /}}, admissionReviewVersions: [v1], sideEffects: None}
""")
