{{- if and .Values.upstreamSecret (not (include "sidecar.setting" (list . "client-acls"))) }}
# With hostNetwork, the sidecar's loopback address is the node's, so anything on the node could use its login.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: {{ include "sidecar.policyName" . }}.host-network
spec:
  matchConstraints:
    namespaceSelector:
      matchLabels: {kubernetes.io/metadata.name: {{ .Release.Namespace | quote }}}
    objectSelector:
      matchLabels: { {{- include "sidecar.label" . -}} }
    resourceRules:
      - {apiGroups: [""], apiVersions: [v1], operations: [CREATE], resources: [pods]}
  validations:
    - expression: "!has(object.spec.hostNetwork) || !object.spec.hostNetwork"
      message: >-
        with hostNetwork, anything on the node could use the sidecar's Kafka login: remove hostNetwork, or add to the
        extraArgs of the Helm release {{ .Release.Name }} either --client-acls=upstream, which makes clients log in, or
        --client-acls=off, which accepts that
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: {{ include "sidecar.policyName" . }}.host-network
spec:
  policyName: {{ include "sidecar.policyName" . }}.host-network
  validationActions: [Deny]
{{- end }}
