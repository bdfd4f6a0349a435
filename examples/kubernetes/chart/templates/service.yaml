# Headless Service for peer discovery. It includes pods that are not ready yet.
apiVersion: v1
kind: Service
metadata:
  {{- include "sidecar.metadata" . | nindent 2 }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    {{ include "sidecar.label" . }}
  ports:
    - {name: gossip, port: {{ .Values.ports.gossip }}}
    - {name: gossip-udp, port: {{ .Values.ports.gossip }}, protocol: UDP}
    - {name: peer, port: {{ .Values.ports.peer }}}
