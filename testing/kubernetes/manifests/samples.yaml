# A custom resource that takes any content, for `cargo xtask kubernetes --objects`.
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: samples.example.com}
spec:
  group: example.com
  scope: Namespaced
  names: {plural: samples, kind: Sample, shortNames: [smp]}
  versions:
    - name: v1
      served: true
      storage: true
      subresources: {status: {}}
      additionalPrinterColumns: [{name: Ratio, type: number, jsonPath: .options.ratio}]
      schema:
        openAPIV3Schema:
          type: object
          properties:
            spec: {type: object, x-kubernetes-preserve-unknown-fields: true}
            options:
              type: object
              required: [ratio]
              properties:
                ratio: {type: number, minimum: 0, maximum: 1234567.5, default: 0.5}
                port: {x-kubernetes-int-or-string: true, anyOf: [{type: integer}, {type: string}]}
                modes: {type: array, items: {type: string, enum: ["on", "off"]}}
                labels: {type: object, additionalProperties: {type: string}}
                rest: {type: object, additionalProperties: true}
---
# Its versions differ, so the stored form repeats the fields that the one above has once. It gets no objects.
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: variants.example.com}
spec:
  group: example.com
  scope: Cluster
  names: {plural: variants, kind: Variant}
  conversion:
    strategy: Webhook
    webhook: {conversionReviewVersions: [v1], clientConfig: {service: {namespace: shop, name: sample}}}
  versions:
    - name: v1
      served: false
      storage: true
      additionalPrinterColumns: [{name: Colour, type: string, jsonPath: .colour, priority: 1}]
      selectableFields: [{jsonPath: .colour}]
      schema: {openAPIV3Schema: {type: object, properties: {colour: {type: string}}}}
    - name: v2
      served: false
      storage: false
      deprecated: true
      subresources: {scale: {specReplicasPath: .spec.size, statusReplicasPath: .status.size}}
      schema: {openAPIV3Schema: {type: object, x-kubernetes-preserve-unknown-fields: true}}
