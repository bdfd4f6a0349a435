package manifest

import (
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"gopkg.in/yaml.v3"
)

// This is what 'offset-sidecar manifest' prints. The files in examples/kubernetes say the same, and a test holds them together.

// parse reads a text below, which is right for whatever was filled in.
func parse(text string) *yaml.Node {
	document := new(yaml.Node)
	if err := yaml.Unmarshal([]byte(text), document); err != nil {
		panic(fmt.Sprintf("%v in\n%s", err, text))
	}
	return document
}

// where gives a text if it is wanted.
func where(wanted bool, text string) string {
	if wanted {
		return text
	}
	return ""
}

// metadata names an object that is in the workload's namespace.
func (w *workload) metadata(name string) string {
	return "metadata: {name: " + inlineYAML(name) + where(w.Namespace != "", ", namespace: "+inlineYAML(w.Namespace)) + "}\n"
}

// head is how the patch begins.
func (w *workload) head() string {
	return "apiVersion: " + inlineYAML(w.APIVersion) + "\nkind: " + w.Kind + "\n" + w.metadata(w.Name)
}

// pod is the part of a pod's spec that the patch has.
func (w *workload) pod() string {
	var args strings.Builder
	for _, arg := range w.Args {
		args.WriteString("      - " + inlineYAML(arg) + "\n")
	}
	var env strings.Builder
	for _, variable := range w.Env {
		env.WriteString("      - " + variable + "\n")
	}
	http := strconv.Itoa(w.Ports["http"])
	return `initContainers:
  - name: offset-sidecar
    image: ` + inlineYAML(w.Image) + `
    imagePullPolicy: IfNotPresent
    restartPolicy: Always # this makes it a sidecar: it starts before the application, and stops after it
    args:
` + args.String() + `    ports: [{name: sidecar-metrics, containerPort: ` + http + `}]
` + where(w.Peers != "" || w.Env != nil, `    env:
`) + env.String() + where(w.Peers != "", `      - name: POD_IP
        valueFrom: {fieldRef: {fieldPath: status.podIP}}
      - name: OFFSET_SIDECAR_JOIN_TOKEN
        valueFrom: {secretKeyRef: {name: `+inlineYAML(w.Peers)+`, key: join-token}}
`) + where(w.Data && w.Peers != "", `      - name: NODE_NAME # offsets are kept on three nodes, if there are as many
        valueFrom: {fieldRef: {fieldPath: spec.nodeName}}
      - name: OFFSET_SIDECAR_ZONE # the same for zones; pods know theirs from Kubernetes 1.35 on
        valueFrom: {fieldRef: {fieldPath: "metadata.labels['topology.kubernetes.io/zone']"}}
`) + where(w.Data && w.Peers != "" && w.Revision != "", `      - name: OFFSET_SIDECAR_REVISION # in a rollout new pods take over first
        valueFrom: {fieldRef: {fieldPath: "metadata.labels['`+w.Revision+`']"}}
`) + `    startupProbe: # the application starts when clients are served
      httpGet: {path: /startup, port: ` + http + `}
      periodSeconds: 1
      failureThreshold: 60
    livenessProbe:
      httpGet: {path: /livez, port: ` + http + `}
      timeoutSeconds: 5
    readinessProbe:
      httpGet: {path: /readyz, port: ` + http + `}
` + where(w.Data && w.Peers != "", `    lifecycle:
      preStop: # at once, while the application still commits: others take over
        exec: {command: [/offset-sidecar, handover]}
`) + `    resources:
` + where(w.Data, `      requests: {cpu: 20m, memory: 64Mi}
      limits: {memory: 256Mi} # 100 groups with 1,000 partitions each; see docs/performance.md
`) + where(!w.Data, `      requests: {cpu: 20m, memory: 48Mi}
      limits: {memory: 128Mi}
`) + `    securityContext:
      runAsNonRoot: true
      runAsUser: 65532
      readOnlyRootFilesystem: true
      allowPrivilegeEscalation: false
      capabilities: {drop: [ALL]}
      seccompProfile: {type: RuntimeDefault}
` + where(w.Data || w.Login != "", `    volumeMounts:
`) + where(w.Data, `      - {name: offset-sidecar, mountPath: /data}
`) + where(w.Login != "", `      - {name: offset-sidecar-kafka, mountPath: `+loginAt+`, readOnly: true}
`) + where(w.Data || w.Login != "", `volumes:
`) + where(w.Data, `  - name: offset-sidecar
    emptyDir: {}
`) + where(w.Login != "", `  - name: offset-sidecar-kafka # what --upstream-config names
    secret: {secretName: `+inlineYAML(w.Login)+`}
`)
}

// service is by what the sidecars find each other.
func (w *workload) service() string {
	var selector strings.Builder
	for _, name := range slices.Sorted(maps.Keys(w.Labels)) {
		selector.WriteString("    " + inlineYAML(name) + ": " + inlineYAML(w.Labels[name]) + "\n")
	}
	return `# By this name the sidecars find each other, also before they are ready.
apiVersion: v1
kind: Service
` + w.metadata(w.Peers) + `spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
` + selector.String() + fmt.Sprintf(`  ports:
    - {name: gossip, port: %[1]d}
    - {name: gossip-udp, port: %[1]d, protocol: UDP}
    - {name: peer, port: %[2]d}
`, w.Ports["gossip"], w.Ports["peer"])
}

// secret keeps strangers out.
func (w *workload) secret() string {
	return "apiVersion: v1\nkind: Secret\n" + w.metadata(w.Peers) + "stringData:\n  join-token: " + inlineYAML(w.Token) + "\n"
}
