namespace: website-system
namePrefix: website-
resources:
  - ../crd
  - ../rbac
  - ../manager
  - ../webhook
  - ../certmanager
  - ../prometheus
patches:
  - path: manager_webhook_patch.yaml
