apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: websites.example.com
spec:
  group: example.com
  scope: Namespaced
  names: {kind: Website, plural: websites}
  versions:
    - name: v1
      served: true
      storage: true
      subresources: {status: {}}
      schema:
        openAPIV3Schema:
          type: object
          required: [spec]
          properties:
            spec:
              type: object
              required: [image]
              properties:
                image: {type: string}
                replicas: {type: integer, minimum: 0}
                pages:
                  description: The content of each file.
                  type: object
                  additionalProperties: {type: string}
                podLabels:
                  type: object
                  additionalProperties: {type: string}
                resources:
                  type: object
                  properties:
                    requests: {type: object, additionalProperties: {x-kubernetes-int-or-string: true}}
                    limits: {type: object, additionalProperties: {x-kubernetes-int-or-string: true}}
            status:
              type: object
              x-kubernetes-preserve-unknown-fields: true
