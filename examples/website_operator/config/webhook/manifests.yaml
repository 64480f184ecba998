apiVersion: admissionregistration.k8s.io/v1
kind: MutatingWebhookConfiguration
metadata:
  name: defaults
  annotations: {cert-manager.io/inject-ca-from: website-system/website-serving-cert}
webhooks:
  - name: mutate.websites.example.com
    clientConfig:
      service: {name: webhook-service, namespace: system, path: /mutate-website}
    rules:
      - {apiGroups: [example.com], apiVersions: [v1], resources: [websites], operations: [CREATE, UPDATE]}
    admissionReviewVersions: [v1]
    sideEffects: None
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingWebhookConfiguration
metadata:
  name: validation
  annotations: {cert-manager.io/inject-ca-from: website-system/website-serving-cert}
webhooks:
  - name: validate.websites.example.com
    clientConfig:
      service: {name: webhook-service, namespace: system, path: /validate-website}
    rules:
      - {apiGroups: [example.com], apiVersions: [v1], resources: [websites], operations: [CREATE, UPDATE]}
    admissionReviewVersions: [v1]
    sideEffects: None
