# The names are those that config/default gives the Issuer and the Service.
apiVersion: cert-manager.io/v1
kind: Issuer
metadata: {name: self-signed, namespace: system}
spec:
  selfSigned: {}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata: {name: serving-cert, namespace: system}
spec:
  dnsNames: [website-webhook-service.website-system.svc]
  issuerRef: {kind: Issuer, name: website-self-signed}
  secretName: webhook-server-cert
