{{- if not .Values.joinTokenSecret }}
{{- $old := lookup "v1" "Secret" .Release.Namespace (print .Release.Name "-sidecars") }}
apiVersion: v1
kind: Secret
metadata:
  {{- include "sidecar.metadata" . | nindent 2 }}
  annotations:
    helm.sh/resource-policy: keep # running sidecars must accept those of a reinstalled release
data:
  join-token: {{ dig "data" "join-token" (randAlphaNum 64 | b64enc) $old | quote }}
{{- end }}
