{{- if not .Values.joinTokenSecret }}
{{- if not (include "sidecar.connected" .) }}
  {{- fail (printf "without cluster access, as in 'helm template' and Argo CD, each render would generate another join token, and new pods could not join the running ones: create a Secret with the key join-token, and name it in joinTokenSecret. If sidecars are running, copy the token from the Secret %s-sidecars" .Release.Name) }}
{{- end }}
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
