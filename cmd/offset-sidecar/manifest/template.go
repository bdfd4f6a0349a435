package manifest

import (
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"gopkg.in/yaml.v3"
)

// This file holds the YAML that 'offset-sidecar manifest' prints. A test keeps it in sync with examples/kubernetes.

// mustParse parses one of the templates below. They are valid YAML for any input, so it panics on an error.
func mustParse(text string) *yaml.Node {
	document := new(yaml.Node)
	if err := yaml.Unmarshal([]byte(text), document); err != nil {
		panic(fmt.Sprintf("%v in\n%s", err, text))
	}
	return document
}

// textIf returns text if wanted is true, and "" otherwise.
func textIf(wanted bool, text string) string {
	if wanted {
		return text
	}
	return ""
}

// metadata returns the metadata of an object in the workload's namespace.
func (w *workload) metadata(name string) string {
	namespace := textIf(w.Namespace != "", ", namespace: "+inlineYAML(w.Namespace))
	return "metadata: {name: " + inlineYAML(name) + namespace + "}\n"
}

// patchHeader returns the fields that identify the workload in the patch.
func (w *workload) patchHeader() string {
	return "apiVersion: " + inlineYAML(w.APIVersion) + "\nkind: " + w.Kind + "\n" + w.metadata(w.Name)
}

// podSpecPatch returns the pod spec part of the patch.
func (w *workload) podSpecPatch() string {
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
    restartPolicy: Always # native sidecar: starts before the application and stops after it
    args:
` + args.String() + `    ports: [{name: sidecar-metrics, containerPort: ` + http + `}]
` + textIf(w.PeerResourceName != "" || w.Env != nil, `    env:
`) + env.String() + textIf(w.PeerResourceName != "", `      - name: POD_IP
        valueFrom: {fieldRef: {fieldPath: status.podIP}}
      - name: OFFSET_SIDECAR_JOIN_TOKEN
        valueFrom: {secretKeyRef: {name: `+inlineYAML(w.PeerResourceName)+`, key: join-token}}
`) + textIf(w.StoresData && w.PeerResourceName != "", `      - name: NODE_NAME # spreads the replicas across nodes
        valueFrom: {fieldRef: {fieldPath: spec.nodeName}}
      - name: OFFSET_SIDECAR_ZONE # spreads the replicas across zones (Kubernetes 1.35 or later)
        valueFrom: {fieldRef: {fieldPath: "metadata.labels['topology.kubernetes.io/zone']"}}
`) + textIf(w.StoresData && w.PeerResourceName != "" && w.Revision != "",
		`      - name: OFFSET_SIDECAR_REVISION # prefers new pods as voters during a rollout
        valueFrom: {fieldRef: {fieldPath: "metadata.labels['`+w.Revision+`']"}}
`) + `    startupProbe: # delays the application until the sidecar accepts connections
      httpGet: {path: /startup, port: ` + http + `}
      periodSeconds: 1
      failureThreshold: 60
    livenessProbe:
      httpGet: {path: /livez, port: ` + http + `}
      timeoutSeconds: 5
    readinessProbe:
      httpGet: {path: /readyz, port: ` + http + `}
` + textIf(w.StoresData && w.PeerResourceName != "", `    lifecycle:
      preStop: # hands over to the peers immediately, while the application is still committing
        exec: {command: [/offset-sidecar, handover]}
`) + `    resources:
` + textIf(w.StoresData, `      requests: {cpu: 20m, memory: 64Mi}
      limits: {memory: 256Mi} # enough for 100 groups of 1,000 partitions; see docs/performance.md
`) + textIf(!w.StoresData, `      requests: {cpu: 20m, memory: 48Mi}
      limits: {memory: 128Mi}
`) + `    securityContext:
      runAsNonRoot: true
      runAsUser: 65532
      readOnlyRootFilesystem: true
      allowPrivilegeEscalation: false
      capabilities: {drop: [ALL]}
      seccompProfile: {type: RuntimeDefault}
` + textIf(w.StoresData || w.LoginSecret != "", `    volumeMounts:
`) + textIf(w.StoresData, `      - {name: offset-sidecar, mountPath: /data}
`) + textIf(w.LoginSecret != "", `      - {name: offset-sidecar-kafka, mountPath: `+loginMountPath+`, readOnly: true}
`) + textIf(w.StoresData || w.LoginSecret != "", `volumes:
`) + textIf(w.StoresData, `  - name: offset-sidecar
    emptyDir: {}
`) + textIf(w.LoginSecret != "", `  - name: offset-sidecar-kafka # holds the --upstream-config file
    secret: {secretName: `+inlineYAML(w.LoginSecret)+`}
`)
}

// service returns the headless Service for peer discovery.
func (w *workload) service() string {
	var selector strings.Builder
	for _, name := range slices.Sorted(maps.Keys(w.Labels)) {
		selector.WriteString("    " + inlineYAML(name) + ": " + inlineYAML(w.Labels[name]) + "\n")
	}
	return `# Headless Service for peer discovery. It includes pods that are not ready yet.
apiVersion: v1
kind: Service
` + w.metadata(w.PeerResourceName) + `spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
` + selector.String() + fmt.Sprintf(`  ports:
    - {name: gossip, port: %[1]d}
    - {name: gossip-udp, port: %[1]d, protocol: UDP}
    - {name: peer, port: %[2]d}
`, w.Ports["gossip"], w.Ports["peer"])
}

// secret returns the Secret that holds the join token.
func (w *workload) secret() string {
	return "apiVersion: v1\nkind: Secret\n" + w.metadata(w.PeerResourceName) +
		"stringData:\n  join-token: " + inlineYAML(w.Token) + "\n"
}
