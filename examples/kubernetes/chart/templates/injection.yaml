{{- /* A cluster reports its kinds. Without one, as in 'helm template', the version decides. */}}
{{- $has := .Capabilities.APIVersions }}
{{- $api := "admissionregistration.k8s.io/v1" }}
{{- if $has.Has (print $api "/MutatingAdmissionPolicy") }}
{{- else if $has.Has (print $api "beta1/MutatingAdmissionPolicy") }}
  {{- $api = print $api "beta1" }}
{{- else if $has.Has "apps/v1/Deployment" }}
  {{- fail (printf "Kubernetes %s does not serve MutatingAdmissionPolicy, which injects the sidecar. It needs 1.36, or 1.34 with the API server flags --feature-gates=MutatingAdmissionPolicy=true and --runtime-config=admissionregistration.k8s.io/v1beta1=true. Otherwise use 'offset-sidecar manifest', also as a Helm post-renderer: see docs/guides/kubernetes.md" .Capabilities.KubeVersion.Version) }}
{{- else if semverCompare "<1.36-0" .Capabilities.KubeVersion.Version }}
  {{- $api = print $api "beta1" }}
{{- end }}
{{- $sidecar := include "sidecar.address" . }}
{{- $volumes := include "sidecar.volumes" . | fromJsonArray }}
{{- if not (or .Values.anchors.enabled .Values.podsHaveVolume) }}
  {{- $volumes = prepend $volumes (dict "name" "offset-sidecar" "emptyDir" dict) }}
{{- end }}
{{- $pullSecrets := list }}
{{- range .Values.imagePullSecrets }}{{ $pullSecrets = append $pullSecrets (dict "name" .) }}{{ end }}
{{- $noSidecar := "!(object.spec.?initContainers.orValue([]) + object.spec.containers).exists(c, c.name == 'offset-sidecar')" }}
{{- /* The sidecar's index among the init containers: the first after any mesh proxy, through which it connects. */}}
{{- $meshProxies := toJson (list "istio-proxy" "linkerd-proxy" "kuma-sidecar" "consul-dataplane") }}
{{- $index := printf "([0] + object.spec.?initContainers.orValue([]).transformList(k, p, p.name in %s, int(k) + 1)).max()" $meshProxies }}
{{- $address := printf `r'(127\.0\.0\.1|localhost):%d'` (int .Values.ports.listen) }}
{{- $path := printf `"/spec/initContainers/" + string(%s)` $index }}
apiVersion: {{ $api }}
kind: MutatingAdmissionPolicy
metadata:
  name: {{ include "sidecar.policyName" . }}
spec:
  failurePolicy: Fail
  reinvocationPolicy: Never
  matchConstraints:
    namespaceSelector:
      matchLabels: {kubernetes.io/metadata.name: {{ .Release.Namespace | quote }}}
    objectSelector:
      matchLabels: { {{- include "sidecar.label" . -}} }
    resourceRules:
      - {apiGroups: [""], apiVersions: [v1], operations: [CREATE], resources: [pods]}
  matchConditions:
    - name: has-no-sidecar
      expression: {{ quote $noSidecar }}
  mutations:
    {{- if .Values.rewire.enabled }}
    {{- $variables := toJson .Values.rewire.variables }}
    {{- range $list := list "initContainers" "containers" }}
    {{- $startsLater := eq $list "containers" | ternary "" (printf "i >= %s && " $index) }}
    # Point the application's {{ $list }} at the sidecar.
    - patchType: JSONPatch
      jsonPatch:
        expression: |
          object.spec.?{{ $list }}.orValue([]).transformList(i, c, {{ $startsLater }}(has(c.env) || has(c.envFrom)),
            JSONPatch{op: "add", path: "/spec/{{ $list }}/" + string(i) + "/env", value:
              c.?env.orValue([]).map(e,
                e.name in {{ $variables }} ? dyn({"name": string(e.name), "value": "{{ $sidecar }}"}) :
                !has(e.value) ? dyn(e) :
                dyn({"name": string(e.name), "value": {{ include "sidecar.rewire" (list $ "e.value") }}})) +
              {{ $variables }}.filter(name, has(c.envFrom) && !c.?env.orValue([]).exists(e, e.name == name))
                .map(name, dyn({"name": string(name), "value": "{{ $sidecar }}"}))})
          {{- range $field := list "command" "args" }} +
          object.spec.?{{ $list }}.orValue([]).transformList(i, c, {{ $startsLater }}has(c.{{ $field }}),
            JSONPatch{op: "add", path: "/spec/{{ $list }}/" + string(i) + "/{{ $field }}", value:
              c.{{ $field }}.map(arg,
                {{ include "sidecar.rewire" (list $ "arg") }})})
          {{- end }}
    {{- if $.Values.upstreamSecret }}
    {{- $isRewired := print $startsLater (include "sidecar.hasAddress" (list "c" $address)) }}
    # The sidecar logs in for the {{ $list }} that now have its address. Any other still connects to a broker.
    - patchType: JSONPatch
      jsonPatch:
        expression: |
          object.spec.?{{ $list }}.orValue([]).transformList(i, c, has(c.env) && {{ $isRewired }},
            JSONPatch{op: "add", path: "/spec/{{ $list }}/" + string(i) + "/env", value:
              c.env.map(e, !has(e.value) ? dyn(e) :
                dyn({"name": string(e.name), "value": {{ include "sidecar.protocol" (list $ "e.name" "e.value") }}}))})
          {{- range $field := list "command" "args" }} +
          object.spec.?{{ $list }}.orValue([]).transformList(i, c, has(c.{{ $field }}) && {{ $isRewired }},
            JSONPatch{op: "add", path: "/spec/{{ $list }}/" + string(i) + "/{{ $field }}", value:
              c.{{ $field }}.transformList(j, arg,
                {{ include "sidecar.protocol" (list $ (printf `(j > 0 ? c.%s[j - 1] : "")` $field) "arg") }})})
          {{- end }}
    {{- end }}
    {{- end }}
    {{- end }}
    {{- if (.Values.livenessProbe).enabled }}
    {{- $get := dict "path" "/livez?consumers" "port" (int .Values.ports.http) }}
    {{- $probe := dict "httpGet" $get "periodSeconds" 10 "timeoutSeconds" 5 "failureThreshold" 7 }}
    {{- $applications := printf "object.spec.containers.filter(a, !(a.name in %s))" $meshProxies }}
    {{- $named := `string(object.metadata.?annotations[?"offset-sidecar/consumers"].orValue(""))` }}
    # Add the liveness probe to the containers in the annotation, or else to those that have the sidecar's address, or
    # else to the first.
    - patchType: JSONPatch
      jsonPatch:
        expression: |
          [{{ $applications }}.filter(a, {{ include "sidecar.hasAddress" (list "a" $address) }})
          ].map(clients, object.spec.containers.transformList(i, c,
            !has(c.livenessProbe) && (
              {{ $named }} != "" ?
                string(c.name) in {{ $named }}.replace(" ", "").split(",") :
              size(clients) > 0 ? clients.exists(client, client.name == c.name) :
              {{ $applications }}.exists(j, app, j == 0 && app.name == c.name)),
            JSONPatch{op: "add", path: "/spec/containers/" + string(i) + "/livenessProbe", value:
              {{ include "sidecar.cel" $probe }}}))[0]
    {{- end }}
    # Add the sidecar before the application's init containers, because they may use Kafka.
    - patchType: JSONPatch
      jsonPatch:
        expression: |
          (has(object.spec.initContainers) ? [] : [JSONPatch{op: "add", path: "/spec/initContainers", value: []}]) +
          [JSONPatch{op: "add", path: {{ $path }}, value:
            {{ include "sidecar.container" (dict "anchor" false "Values" .Values "Release" .Release) | fromYaml | include "sidecar.cel" }}}]
          {{- if not .Values.anchors.enabled }} +
          ["pod-template-hash", "rollouts-pod-template-hash", "controller-revision-hash"]
            .filter(label, label in object.metadata.labels).map(label,
            JSONPatch{op: "add", path: {{ $path }} + "/env/-", value: {"name": dyn("OFFSET_SIDECAR_REVISION"),
              "valueFrom": dyn({"fieldRef": {"fieldPath": "metadata.labels['" + label + "']"}})}})
          {{- end }}
    # Keep the image's user if the pod names another, which may be root or unable to read existing data. Users from
    # 1000000000 are OpenShift's, which would reject the image's user.
    - patchType: JSONPatch
      jsonPatch:
        expression: |
          has(object.spec.securityContext) && has(object.spec.securityContext.runAsUser) &&
          object.spec.securityContext.runAsUser < 1000000000 ?
            [JSONPatch{op: "add", path: {{ $path }} + "/securityContext/runAsUser", value: 65532}] : []
    {{- if not (or .Values.anchors.enabled .Values.podsHaveVolume) }}
    {{- $annotation := "cluster-autoscaler.kubernetes.io/safe-to-evict-local-volumes" }}
    # Let cluster-autoscaler remove the pod's node in spite of the data volume.
    - patchType: JSONPatch
      jsonPatch:
        expression: |
          (has(object.metadata.annotations) ? [] : [JSONPatch{op: "add", path: "/metadata/annotations", value: {}}]) +
          [JSONPatch{op: "add", path: "/metadata/annotations/{{ replace "/" "~1" $annotation }}", value:
            (string(object.metadata.?annotations[?"{{ $annotation }}"].orValue("")).split(",")
              .filter(name, name != "" && name != "offset-sidecar") + ["offset-sidecar"]).join(",")}]
    {{- end }}
    {{- range $list, $items := dict "volumes" $volumes "imagePullSecrets" $pullSecrets }}
    {{- if $items }}
    # Add the {{ $list }} that the pod lacks. A StatefulSet may provide the data volume from a claim template.
    - patchType: JSONPatch
      jsonPatch:
        expression: |
          (has(object.spec.{{ $list }}) ? [] : [JSONPatch{op: "add", path: "/spec/{{ $list }}", value: []}]) +
          {{ include "sidecar.cel" $items }}
            .filter(item, !object.spec.?{{ $list }}.orValue([]).exists(old, old.name == item.name))
            .map(item, JSONPatch{op: "add", path: "/spec/{{ $list }}/-", value: item})
    {{- end }}
    {{- end }}
---
apiVersion: {{ $api }}
kind: MutatingAdmissionPolicyBinding
metadata:
  name: {{ include "sidecar.policyName" . }}
spec:
  policyName: {{ include "sidecar.policyName" . }}
{{- if .Values.rejectUnknownRelease }}
---
# Validation follows all mutations, so a labeled pod that still has no sidecar matched no release.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: {{ include "sidecar.policyName" . }}
spec:
  matchConstraints:
    objectSelector:
      matchExpressions: [{key: offset-sidecar/cluster, operator: Exists}]
    resourceRules:
      - {apiGroups: [""], apiVersions: [v1], operations: [CREATE], resources: [pods]}
  validations:
    - expression: {{ trimPrefix "!" $noSidecar | quote }}
      messageExpression: >-
        "the label offset-sidecar/cluster=" + object.metadata.labels["offset-sidecar/cluster"] +
        " names no Helm release of offset-sidecar in the namespace " + request.namespace +
        ": install one with that name, or correct or remove the label"
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: {{ include "sidecar.policyName" . }}
spec:
  policyName: {{ include "sidecar.policyName" . }}
  validationActions: [Deny]
{{- end }}
