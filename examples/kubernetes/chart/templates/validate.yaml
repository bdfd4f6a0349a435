{{- /* Fails early, with the cause and the fix, where the pods would otherwise fail later. */}}
{{- if semverCompare "<1.29-0" .Capabilities.KubeVersion.Version }}
  {{- fail (printf "Kubernetes %s has no native sidecar containers, which need 1.29 or later: upgrade it, or start the application with 'offset-sidecar run -- COMMAND' in its own container" .Capabilities.KubeVersion.Version) }}
{{- end }}
{{- if not (regexMatch "^[a-z][a-z0-9-]*$" .Release.Name) }}
  {{- fail (printf "the release name %s is also the name of a Service: start it with a letter, and use no dots" .Release.Name) }}
{{- end }}
{{- if not .Values.upstream }}
  {{- fail "upstream is missing: set it to the Kafka brokers, as in --set upstream=kafka:9092" }}
{{- end }}
{{- range splitList "," (nospace .Values.upstream) }}
  {{- $port := regexFind "[0-9]+$" . | atoi }}
  {{- if not (and (regexMatch `^([\w.-]+|\[[0-9a-fA-F:]+\]):[0-9]+$` .) (gt $port 0) (lt $port 65536)) }}
    {{- fail (printf "upstream: %q is not HOST:PORT, as in kafka:9092" .) }}
  {{- end }}
{{- end }}
{{- if not .Values.image }}
  {{- fail "image is missing: build and push the image, then --set image=REGISTRY/offset-sidecar:TAG" }}
{{- end }}
{{- if include "sidecar.connected" . }}
  {{- range $value, $key := dict "joinTokenSecret" "join-token" "upstreamSecret" "client.properties" }}
    {{- with get $.Values $value }}
      {{- if not (hasKey (dig "data" dict (lookup "v1" "Secret" $.Release.Namespace .)) $key) }}
        {{- fail (printf "%s: the namespace %s has no Secret %s with the key %s: create it first" $value $.Release.Namespace . $key) }}
      {{- end }}
    {{- end }}
  {{- end }}
  {{- if not (or (dig "limits" "cpu" "" .Values.resources) (lookup "v1" "LimitRange" .Release.Namespace "").items) }}
    {{- range (lookup "v1" "ResourceQuota" .Release.Namespace "").items }}
      {{- if and (dig "spec" "hard" "limits.cpu" "" .) (not .spec.scopes) (not .spec.scopeSelector) }}
        {{- fail (printf "the ResourceQuota %s rejects pods without a CPU limit: --set resources.limits.cpu=1" .metadata.name) }}
      {{- end }}
    {{- end }}
  {{- end }}
  {{- if and .Values.podMonitor.enabled (not (.Capabilities.APIVersions.Has "monitoring.coreos.com/v1/PodMonitor")) }}
    {{- fail "podMonitor.enabled: this cluster has no PodMonitor API: install the Prometheus Operator first" }}
  {{- end }}
{{- end }}
