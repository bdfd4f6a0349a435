{{/* The label that selects the release's pods. */}}
{{- define "sidecar.label" -}}
offset-sidecar/cluster: {{ .Release.Name | quote }}
{{- end }}

{{- define "sidecar.metadata" -}}
name: {{ .Release.Name }}-sidecars
namespace: {{ .Release.Namespace | quote }}
{{- end }}

{{/* The name of cluster-scoped objects. It is unique, because a namespace cannot contain a dot. */}}
{{- define "sidecar.policyName" -}}
offset-sidecar.{{ .Release.Namespace }}.{{ .Release.Name }}
{{- end }}

{{/* "true" if Helm can read from the cluster, which 'helm template' cannot. */}}
{{- define "sidecar.connected" -}}
{{ if lookup "v1" "Namespace" "" "kube-system" }}true{{ end }}
{{- end }}

{{/* The address at which the application reaches its sidecar. */}}
{{- define "sidecar.address" -}}
{{ if .Values.ipv6Only }}localhost{{ else }}127.0.0.1{{ end }}:{{ int .Values.ports.listen }}
{{- end }}

{{/* The container of an injected sidecar or, with .anchor, of an anchor. It matches 'offset-sidecar manifest'. */}}
{{- define "sidecar.container" -}}
{{- $ports := .Values.ports }}
{{- $awaitsJoin := and .Values.consumerReadiness (not .anchor) }}
{{- $stores := or .anchor (not .Values.anchors.enabled) -}}
name: offset-sidecar
image: {{ .Values.image | quote }}
imagePullPolicy: {{ .Values.imagePullPolicy }}
{{- if not .anchor }}
restartPolicy: Always
{{- end }}
args:
  - run
  - --upstream={{ nospace .Values.upstream }}
  {{- if .Values.upstreamSecret }}
  - --upstream-config=/kafka/client.properties
  {{- end }}
  {{- if .Values.ipv6Only }}
  - --advertise-clients=localhost
  {{- end }}
  {{- if $stores }}
  - --data-dir=/data
  {{- end }}
  - --cluster={{ .Release.Name }}
  {{- if eq (int $ports.gossip) 7946 }}
  - --join={{ .Release.Name }}-sidecars
  {{- else }}
  - --join={{ .Release.Name }}-sidecars:{{ $ports.gossip }}
  - --gossip=:{{ $ports.gossip }}
  {{- end }}
  {{- if ne (int $ports.peer) 7947 }}
  - --peer=:{{ $ports.peer }}
  {{- end }}
  {{- if .anchor }}
  - --bootstrap-expect=3
  - --role=anchor
  {{- else if .Values.anchors.enabled }}
  - --role=client
  {{- else if .Values.bootstrapExpect }}
  - --bootstrap-expect={{ .Values.bootstrapExpect }}
  {{- else }}
  - --bootstrap-arbiter=upstream
  {{- if not (contains "--auto-recover" (toString .Values.extraArgs)) }}
  - --auto-recover
  {{- end }}
  {{- end }}
  - --http=:{{ $ports.http }}
  {{- if eq (toString .Values.requireImport) "false" }}
  - --require-import=false
  {{- end }}
  {{- range .Values.extraArgs }}
  - {{ quote . }}
  {{- end }}
ports: [{name: sidecar-metrics, containerPort: {{ $ports.http }}}]
env:
  {{- range $name, $default := dict "admin" 19091 "listen" 19092 }}
  {{- if ne (int (get $ports $name)) $default }}
  - {name: OFFSET_SIDECAR_{{ upper $name }}, value: "127.0.0.1:{{ get $ports $name }}"}
  {{- end }}
  {{- end }}
  - name: POD_NAME
    valueFrom: {fieldRef: {fieldPath: metadata.name}}
  {{- if $awaitsJoin }}
  - name: POD_UID
    valueFrom: {fieldRef: {fieldPath: metadata.uid}}
  {{- end }}
  - name: OFFSET_SIDECAR_NAMESPACE
    valueFrom: {fieldRef: {fieldPath: metadata.namespace}}
  - name: OFFSET_SIDECAR_KUBERNETES_CA
    valueFrom: {configMapKeyRef: {name: kube-root-ca.crt, key: ca.crt, optional: true}}
  {{- if and $stores (not (contains "GROUP_INITIAL_REBALANCE_DELAY" (toString .Values.extraEnv))) }}
  - name: OFFSET_SIDECAR_GROUP_INITIAL_REBALANCE_DELAY
    value: 250ms
  {{- end }}
  - name: POD_IP
    valueFrom: {fieldRef: {fieldPath: status.podIP}}
  - name: OFFSET_SIDECAR_JOIN_TOKEN
    valueFrom:
      secretKeyRef: {name: {{ .Values.joinTokenSecret | default (print .Release.Name "-sidecars") | quote }}, key: join-token}
  {{- if $stores }}
  - name: NODE_NAME
    valueFrom: {fieldRef: {fieldPath: spec.nodeName}}
  - name: OFFSET_SIDECAR_ZONE
    valueFrom: {fieldRef: {fieldPath: "metadata.labels['topology.kubernetes.io/zone']"}}
  {{- end }}
  {{- range .Values.extraEnv }}
  - {{ toJson . }}
  {{- end }}
{{- /* With --strict-ready, the postStart hook would wait for the upstream cluster. */}}
{{- $probed := or .anchor (regexMatch "(?i)strict.ready" (print .Values.extraArgs .Values.extraEnv)) }}
{{- if $probed }}
startupProbe: {httpGet: {path: /startup, port: {{ $ports.http }}}, periodSeconds: 1, failureThreshold: 60}
{{- end }}
livenessProbe:
  httpGet: {path: /livez, port: {{ $ports.http }}}
  timeoutSeconds: 5
readinessProbe:
  httpGet: {path: "/readyz?{{ if $awaitsJoin }}consumers{{ else }}joined{{ end }}", port: {{ $ports.http }}}
  periodSeconds: 1
  timeoutSeconds: 5
{{- if or $stores (not $probed) }}
lifecycle:
{{- end }}
  {{- if not $probed }}
  postStart:
    exec: {command: [/offset-sidecar, wait, "--http=127.0.0.1:{{ $ports.http }}", --timeout=60s]}
  {{- end }}
  {{- if $stores }}
  preStop:
    exec: {command: [/offset-sidecar, handover]}
  {{- end }}
resources: {{ ternary .Values.anchors.resources .Values.resources .anchor | toJson }}
securityContext:
  runAsNonRoot: true
  readOnlyRootFilesystem: true
  allowPrivilegeEscalation: false
  capabilities: {drop: [ALL]}
  seccompProfile: {type: RuntimeDefault}
{{- if or $stores .Values.upstreamSecret .Values.extraVolumeMounts }}
volumeMounts:
  {{- if $stores }}
  - {name: offset-sidecar, mountPath: /data}
  {{- end }}
  {{- if .Values.upstreamSecret }}
  - {name: offset-sidecar-kafka, mountPath: /kafka, readOnly: true}
  {{- end }}
  {{- range .Values.extraVolumeMounts }}
  - {{ toJson . }}
  {{- end }}
{{- end }}
{{- end }}

{{/* The volumes of sidecars and anchors, other than the data volume, as JSON. */}}
{{- define "sidecar.volumes" -}}
{{- $volumes := list }}
{{- with .Values.upstreamSecret }}
  {{- $volumes = append $volumes (dict "name" "offset-sidecar-kafka" "secret" (dict "secretName" .)) }}
{{- end }}
{{- concat $volumes (.Values.extraVolumes | default list) | default list | toJson }}
{{- end }}

{{/* A value as a CEL literal. Kubernetes requires one type for all elements of a literal, so each is wrapped in dyn. */}}
{{- define "sidecar.cel" -}}
{{- if kindIs "map" . -}}
{ {{- range $key, $value := . }}{{ toJson $key }}: dyn({{ include "sidecar.cel" $value }}), {{ end -}} }
{{- else if kindIs "slice" . -}}
[ {{- range . }}dyn({{ include "sidecar.cel" . }}), {{ end -}} ]
{{- else -}}
{{ toJson . }}
{{- end -}}
{{- end }}

{{/* The addresses that rewiring replaces, as JSON. A Service has up to four names. */}}
{{- define "sidecar.brokers" -}}
{{- $all := concat (splitList "," (nospace .Values.upstream)) .Values.rewire.addresses }}
{{- range $all }}
  {{- $port := regexFind ":[0-9]+$" . }}
  {{- $name := trimSuffix $port . | trimSuffix ".cluster.local" | trimSuffix ".svc" }}
  {{- if not (contains "." $name) }}{{ $name = print $name "." $.Release.Namespace }}{{ end }}
  {{- if regexMatch "^[a-z0-9-]+[.][a-z0-9-]+$" $name }}
    {{- $all = concat $all (list (print $name $port) (print $name ".svc" $port) (print $name ".svc.cluster.local" $port)) }}
    {{- if hasSuffix (print "." $.Release.Namespace) $name }}
      {{- $all = append $all (print (first (splitList "." $name)) $port) }}
    {{- end }}
  {{- end }}
{{- end }}
{{- uniq $all | toJson }}
{{- end }}

{{/*
The value that extraArgs or extraEnv gives a setting, or "unknown" if it comes from valueFrom. It takes the chart's
context and the setting's name. As in the sidecar, flags override variables, and the last one wins.
*/}}
{{- define "sidecar.setting" -}}
{{- $values := (index . 0).Values }}{{ $flag := print "--" (index . 1) }}{{ $found := "" }}{{ $previous := "" }}
{{- $variable := index . 1 | replace "-" "_" | upper | print "OFFSET_SIDECAR_" }}
{{- range $values.extraEnv }}
  {{- if eq .name $variable }}{{ $found = empty .valueFrom | ternary (default "" .value) "unknown" }}{{ end }}
{{- end }}
{{- range toStrings $values.extraArgs }}
  {{- if eq $previous $flag }}{{ $found = . }}{{ end }}
  {{- $arg := regexReplaceAll "^--?" . "--" }}
  {{- if hasPrefix (print $flag "=") $arg }}{{ $found = trimPrefix (print $flag "=") $arg }}{{ end }}
  {{- $previous = $arg }}
{{- end }}
{{- toString $found | trimAll `"'` }}
{{- end }}

{{/* A CEL expression for whether a container, the first argument, has a variable or argument that matches the second. */}}
{{- define "sidecar.hasAddress" -}}
{{- $c := index . 0 }}{{ $address := index . 1 -}}
({{ $c }}.?env.orValue([]).exists(v, has(v.value) && string(v.value).matches({{ $address }})) ||
  {{- "" }} ({{ $c }}.?command.orValue([]) + {{ $c }}.?args.orValue([])).exists(word, string(word).matches({{ $address }})))
{{- end }}

{{/*
A CEL expression for the new value of a variable or argument that may be a security protocol. It takes the chart's
context, and expressions for the name (or the preceding flag) and the value.
*/}}
{{- define "sidecar.protocol" -}}
{{- $chart := index . 0 }}{{ $name := index . 1 }}{{ $value := printf "string(%s)" (index . 2) }}
{{- $login := include "sidecar.setting" (list $chart "client-acls") | eq "upstream" | ternary "SASL_" "" }}
{{- $protocol := include "sidecar.setting" (list $chart "listen-cert") | empty | ternary "PLAINTEXT" "SSL" | print $login -}}
(string({{ $name }}) + "=" + {{ $value }}).matches(r'(?i:security[-_.]?protocol)=(SASL_PLAINTEXT|(SASL_)?SSL)$') ? {{ $value -}}
  .replace("SASL_PLAINTEXT", "SSL").replace("SASL_SSL", "SSL").replace("SSL", "{{ $protocol }}") : {{ $value }}
{{- end }}

{{/*
A CEL expression for the new value of a variable or argument. It takes the chart's context, and an expression for the
value. It replaces a whole list of addresses if one of them is a broker's.
*/}}
{{- define "sidecar.rewire" -}}
{{- $chart := index . 0 }}{{ $value := printf "string(%s)" (index . 1) }}
{{- $address := `(\[[0-9a-fA-F:]+\]|\w[\w.-]*):[0-9]+` -}}
({{ $value }}.findAll(r'{{ $address }}(\s*,\s*([A-Z_]+://)?{{ $address }})*')
  {{- "" }}.filter(found, found.findAll(r'{{ $address }}').exists(one, one in {{ include "sidecar.brokers" $chart }}))
  {{- "" }}.map(found, {{ $value }}.replace(found, "{{ include "sidecar.address" $chart }}")) + [{{ $value }}])[0]
{{- end }}

{{/*
networkPolicy.defaultDeny, with auto resolved. The policies of other sidecar clusters do not count.
*/}}
{{- define "sidecar.defaultDeny" -}}
{{- if ne .Values.networkPolicy.defaultDeny "auto" }}{{ .Values.networkPolicy.defaultDeny }}
{{- else if not (include "sidecar.connected" .) }}
  {{- fail "without cluster access, as in 'helm template' and Argo CD, the chart cannot see which ports your network policies have closed: set networkPolicy.defaultDeny to the traffic that they restrict for the application's pods (none, ingress, egress or both), or set networkPolicy.enabled=false" }}
{{- else }}
  {{- $all := dict }}{{ $some := dict }}
  {{- range (lookup "networking.k8s.io/v1" "NetworkPolicy" .Release.Namespace "").items }}
    {{- $policy := . }}
    {{- if not (hasSuffix "-sidecars" .metadata.name) }}
      {{- range .spec.policyTypes }}
        {{- $_ := set (empty $policy.spec.podSelector | ternary $all $some) . $policy.metadata.name }}
      {{- end }}
    {{- end }}
  {{- end }}
  {{- range $type, $name := $some }}
    {{- if not (hasKey $all $type) }}
      {{- fail (printf "the NetworkPolicy %s restricts the %s of some pods in this namespace, and the chart cannot tell whether they are the application's: set networkPolicy.defaultDeny to the traffic that is restricted for the application's pods (none, ingress, egress or both)" $name (lower $type)) }}
    {{- end }}
  {{- end }}
  {{- if and $all.Ingress $all.Egress }}both{{ else if $all.Ingress }}ingress{{ else if $all.Egress }}egress{{ else }}none{{ end }}
{{- end }}
{{- end }}

{{/*
"true" if the NetworkPolicy keeps the application's ports open with port ranges, which some network plugins ignore. A
release never gains them by default. It never loses them either, and without cluster access it may already have them.
*/}}
{{- define "sidecar.portRanges" -}}
{{- if and .Values.networkPolicy.enabled (not (has (include "sidecar.defaultDeny" .) (list "ingress" "both"))) }}
  {{- $old := lookup "networking.k8s.io/v1" "NetworkPolicy" .Release.Namespace (print .Release.Name "-sidecars") }}
  {{- $hasThem := contains "endPort" (toJson $old.spec) }}
  {{- if or .Values.networkPolicy.portRanges $hasThem (not (include "sidecar.connected" .)) }}true{{ end }}
{{- end }}
{{- end }}
