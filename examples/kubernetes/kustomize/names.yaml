# Renames an init container's argument that is the name of a Service (--join) or of a Deployment (--cluster).
nameReference:
  - kind: Service
    fieldSpecs:
      - {kind: Deployment, path: spec/template/spec/initContainers/args}
  - kind: Deployment
    fieldSpecs:
      - {kind: Deployment, path: spec/template/spec/initContainers/args}
