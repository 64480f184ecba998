# The CRD of custom-resource-lists.yaml.
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: identities.load.example.com
spec:
  group: load.example.com
  scope: Namespaced
  names: {kind: Identity, plural: identities}
  versions:
    - name: v1
      served: true
      storage: true
      schema:
        openAPIV3Schema:
          type: object
          properties:
            spec:
              type: object
              properties:
                labels:
                  type: object
                  additionalProperties: {type: string}
