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
{{- if and .Values.rewire.enabled (not (or .Values.rewire.variables .Values.rewire.addresses .Values.rewire.literal)) }}
  {{- fail (printf "the chart cannot see where the application gets its brokers, and an application that keeps them bypasses its sidecar. Choose how to rewire it: if they come from a ConfigMap or Secret, name their variable, as in --set 'rewire.variables={KAFKA_BOOTSTRAP_SERVERS}'; if the pod's own env or args spell out an address of upstream, --set rewire.literal=true; if you point it at %s yourself, --set rewire.enabled=false" (include "sidecar.address" .)) }}
{{- end }}
{{- if not (or .Values.anchors.enabled .Values.podsHaveVolume) }}
  {{- $modes := include "sidecar.setting" (list . "upstream-offsets") }}
  {{- $mayBeInFile := and (not $modes) (include "sidecar.setting" (list . "config")) }}
  {{- $storage := "--set anchors.enabled=true. Or, if the pods are those of a StatefulSet with a volumeClaimTemplate named offset-sidecar, --set podsHaveVolume=true. If pods have such offsets on an emptyDir now, save them with 'groups export' first, and restore them with 'groups import'" }}
  {{- if regexMatch `(?i)(^|[,=])\s*(off|import)\s*(,|$)` $modes }}
    {{- fail (print "with the --upstream-offsets modes off and import, the only copy of the offsets would be on an emptyDir, and be lost when a deploy or an autoscaler replaces all pods. Remove those modes, so that Kafka has a copy, or " $storage) }}
  {{- else if or $mayBeInFile (eq $modes "unknown") (contains "$(" $modes) }}
    {{- fail (print "the chart cannot see --upstream-offsets, whose modes off and import would put the only copy of the offsets on an emptyDir. Spell its value out in extraArgs, as in --upstream-offsets=mirror, or " $storage) }}
  {{- end }}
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
