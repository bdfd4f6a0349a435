{{- if .Values.podMonitor.enabled }}
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  {{- include "sidecar.metadata" . | nindent 2 }}
  labels: {{ toJson .Values.podMonitor.labels }}
spec:
  selector:
    matchLabels:
      {{ include "sidecar.label" . }}
  podMetricsEndpoints:
    - port: sidecar-metrics
{{- end }}
