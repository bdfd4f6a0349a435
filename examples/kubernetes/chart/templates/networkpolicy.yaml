{{- if .Values.networkPolicy.enabled }}
{{- $denied := include "sidecar.defaultDeny" . }}
{{- $ranges := include "sidecar.portRanges" . }}
{{- $ingress := or $ranges (has $denied (list "ingress" "both")) }}
{{- $egress := has $denied (list "egress" "both") }}
{{- if or $ingress $egress }}
{{- if $ranges }}
# WARNING: a network plugin that ignores endPort closes the application's own ports. There, set networkPolicy.enabled=false.
{{- end }}
{{- $pods := printf "{matchLabels: {%s}}" (include "sidecar.label" .) }}
{{- $gossip := int .Values.ports.gossip }}{{ $peer := int .Values.ports.peer }}
{{- $ports := printf "[{port: %d}, {port: %d, protocol: UDP}, {port: %d}]" $gossip $gossip $peer }}
# Admits only the sidecars to the peer ports.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  {{- include "sidecar.metadata" . | nindent 2 }}
spec:
  podSelector: {{ $pods }}
  {{- if not $ingress }}
  policyTypes: [Egress]
  {{- else }}
  policyTypes: [Ingress{{ if $egress }}, Egress{{ end }}]
  ingress:
    - from: [{podSelector: {{ $pods }}}]
      ports: {{ $ports }}
    {{- if not $ranges }}
    - ports: [{port: {{ .Values.ports.http }}}] # metrics and health
    {{- else }}
    - ports: # all other ports stay open
        {{- $from := 1 }}
        {{- range list (min $gossip $peer) (max $gossip $peer) 65536 }}
        {{- if lt $from . }}
        - {port: {{ $from }}, endPort: {{ sub . 1 }}}
        - {port: {{ $from }}, endPort: {{ sub . 1 }}, protocol: UDP}
        {{- end }}
        {{- $from = add1 . }}
        {{- end }}
        - {protocol: SCTP}
    {{- end }}
  {{- end }}
  {{- if $egress }}
  egress:
    - to: [{podSelector: {{ $pods }}}]
      ports: {{ $ports }}
    - ports: # DNS, Kafka, and the servers that its login needs
        - {port: 53}
        - {port: 53, protocol: UDP}
        {{- range splitList "," (nospace .Values.upstream) }}
        - {port: {{ regexFind "[0-9]+$" . }}}
        {{- end }}
        {{- range .Values.networkPolicy.loginPorts }}
        - {port: {{ . }}}
        - {port: {{ . }}, protocol: UDP}
        {{- end }}
  {{- end }}
{{- end }}
{{- end }}
