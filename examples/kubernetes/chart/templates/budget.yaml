{{- if .Values.podDisruptionBudget.enabled }}
# Node drains evict one pod at a time, which preserves the quorum. A budget cannot count the pods of Jobs or DaemonSets.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  {{- include "sidecar.metadata" . | nindent 2 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      {{ include "sidecar.label" . }}
      {{- if .Values.anchors.enabled }}
      offset-sidecar/role: anchor
      {{- end }}
    matchExpressions:
      - {key: batch.kubernetes.io/job-name, operator: DoesNotExist}
      - {key: pod-template-generation, operator: DoesNotExist}
{{- end }}
