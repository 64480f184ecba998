apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: shirts.stable.example.com
spec:
  group: stable.example.com
  scope: Namespaced
  names: {plural: shirts, singular: shirt, kind: Shirt, shortNames: [sh], categories: [all]}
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
            description: What a shirt is like.
            required: [color]
            properties:
              color: {type: string, description: The color of the cloth., enum: [blue, green, red]}
              size: {type: string, default: M}
              count: {type: integer, minimum: 1}
          status:
            type: object
            properties:
              worn: {type: integer}
    subresources: {status: {}, scale: {specReplicasPath: .spec.count, statusReplicasPath: .status.worn}}
    selectableFields: [{jsonPath: .spec.color}]
    additionalPrinterColumns:
    - {name: Color, type: string, jsonPath: .spec.color}
    - {name: Size, type: string, jsonPath: .spec.size}
