//go:build kubernetes && long

package kubernetes

import (
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/offset-sidecar/offset-sidecar/internal/wait"
	"go.yaml.in/yaml/v3"
)

// podSpec is the part of a pod that the tests of this file compare.
type podSpec struct {
	InitContainers, Containers, Volumes []map[string]any
}

// admit returns the spec of a pod after defaulting and admission, without creating the pod.
func (a *app) admit(labels, spec string) (podSpec, error) {
	pod := fmt.Sprintf("apiVersion: v1\nkind: Pod\nmetadata: {name: p, labels: {%s}}\nspec: %s", labels, spec)
	out, err := a.try(pod, "kubectl", "-n", a.namespace, "create", "--dry-run=server", "-o", "json", "-f", "-")
	var admitted struct{ Spec podSpec }
	if err == nil {
		err = json.Unmarshal([]byte(out), &admitted)
	}
	return admitted.Spec, err
}

// admitWorkload admits a pod of the first workload of a kind in a file, and returns its sidecar or anchor.
func (a *app) admitWorkload(file, kind string) map[string]any {
	a.t.Helper()
	var object struct {
		Kind string
		Spec struct{ Template struct{ Spec map[string]any } }
	}
	for d := yaml.NewDecoder(strings.NewReader(file)); object.Kind != kind; {
		object.Spec.Template.Spec = nil
		check(a.t, d.Decode(&object))
	}
	// A StatefulSet's volume comes from its claim template.
	object.Spec.Template.Spec["volumes"] = []any{map[string]any{"name": "offset-sidecar"}}
	object.Spec.Template.Spec["automountServiceAccountToken"] = false
	spec, err := json.Marshal(object.Spec.Template.Spec)
	check(a.t, err)
	admitted, err := a.admit("", string(spec))
	check(a.t, err)
	return append(admitted.InitContainers, admitted.Containers...)[0]
}

func TestChartManifestAndExamplesHaveTheSameContainer(t *testing.T) {
	a := newApp(t)
	a.name = "orders"
	example := func(name string) string {
		content, err := os.ReadFile(examples + "/" + name)
		check(t, err)
		joined := regexp.MustCompile(`(--cluster|--join)( #.*)?\n +- `).ReplaceAllString(string(content), "$1=")
		return strings.NewReplacer("image: offset-sidecar", "image: "+current.image, "kafka:9092", upstream).
			Replace(joined)
	}
	inject := func(revisionLabel string) map[string]any {
		spec, err := a.admit("offset-sidecar/cluster: orders, "+revisionLabel+": x",
			"{automountServiceAccountToken: false, containers: ["+a.container(upstream)+"]}")
		check(t, err)
		return spec.InitContainers[0]
	}
	same := func(got map[string]any, name, file, kind string) {
		t.Helper()
		if want := a.admitWorkload(file, kind); !reflect.DeepEqual(got, want) {
			t.Errorf("the chart has\n%v\nbut %s has\n%v", got, name, want)
		}
	}

	a.installChart()
	sidecar := inject("pod-template-hash")
	same(sidecar, "manifest", a.manifest(current, a.deployment()), "Deployment")
	same(sidecar, "deployment.yaml", example("deployment.yaml"), "Deployment")
	same(sidecar, "the kustomize base", example("kustomize/orders.yaml"), "Deployment")

	a.installChart("--set", "ipv6Only=true")
	same(inject("pod-template-hash"), "manifest", a.manifest(current, a.deployment(), "--ipv6-only"), "Deployment")

	a.installChart("--set", "bootstrapExpect=3")
	same(inject("controller-revision-hash"), "statefulset.yaml", example("statefulset.yaml"), "StatefulSet")

	a.installChart("--set", "anchors.enabled=true,resources.requests.cpu=20m,resources.requests.memory=48Mi,resources.limits.memory=128Mi")
	same(inject("pod-template-hash"), "anchors.yaml", example("anchors.yaml"), "Deployment")
	anchor := a.admitWorkload(a.kubectl("get", "statefulset/orders-anchor", "-o", "yaml"), "StatefulSet")
	same(anchor, "anchors.yaml", example("anchors.yaml"), "StatefulSet")
}

func TestChartRewiresApplicationAndKeepsItsVolumes(t *testing.T) {
	a := newApp(t)
	a.kubectl("label", "namespace", a.namespace, "pod-security.kubernetes.io/enforce-")
	a.kubectl("create", "secret", "generic", "login", "--from-literal=client.properties=")
	a.installChart("--set", "upstreamSecret=login,rewire.variables={KAFKA_BOOTSTRAP_SERVERS,KAFKA_BROKERS}")
	spec, err := a.admit("offset-sidecar/cluster: "+a.name, `{
  automountServiceAccountToken: false,
  initContainers: [{name: wait, image: i, command: [sh, -c, "wait kafka.default.svc:9092 db:5432"]}],
  containers: [
    {name: a, image: i, args: ["--brokers=other:9092,kafka.default:9092", "kafka:9092", --security.protocol, SSL],
     env: [
      {name: KAFKA_BROKERS, valueFrom: {secretKeyRef: {name: s, key: k}}},
      {name: SEEDS, value: "kafka.default.svc.cluster.local:9092"}, {name: EMPTY}]},
    {name: b, image: i, envFrom: [{secretRef: {name: s}}]}],
  volumes: [{name: offset-sidecar, persistentVolumeClaim: {claimName: c}}]}`)
	check(t, err)
	for _, c := range []struct {
		got  any
		want string
	}{
		{spec.InitContainers[0]["name"], "offset-sidecar"},
		{spec.InitContainers[1]["command"], "[sh -c wait SIDECAR db:5432]"},
		// In this namespace, kafka is not kafka.default.
		{spec.Containers[0]["args"], "[--brokers=SIDECAR kafka:9092 --security.protocol PLAINTEXT]"},
		{spec.Containers[0]["env"],
			"[map[name:KAFKA_BROKERS value:SIDECAR] map[name:SEEDS value:SIDECAR] map[name:EMPTY]]"},
		{spec.Containers[1]["env"].([]any)[0], "map[name:KAFKA_BOOTSTRAP_SERVERS value:SIDECAR]"},
		{spec.Volumes[0], "map[name:offset-sidecar persistentVolumeClaim:map[claimName:c]]"},
		{spec.Volumes[1]["name"], "offset-sidecar-kafka"},
	} {
		if got := strings.ReplaceAll(fmt.Sprint(c.got), "127.0.0.1:19092", "SIDECAR"); got != c.want {
			t.Errorf("got %s, want %s", got, c.want)
		}
	}
	if _, err := a.admit("offset-sidecar/cluster: typo", "{containers: [{name: a, image: i}]}"); err == nil ||
		!strings.Contains(err.Error(), "offset-sidecar/cluster=typo names no Helm release") {
		t.Errorf("a label without a release returned %v", err)
	}
}

func TestChartRedirectsAndSharesNothingOnAGuess(t *testing.T) {
	a := newApp(t)
	a.kubectl("label", "namespace", a.namespace, "pod-security.kubernetes.io/enforce-")
	a.kubectl("create", "secret", "generic", "login", "--from-literal=client.properties=")
	a.installChart("--set", "upstreamSecret=login")
	label := "offset-sidecar/cluster: " + a.name

	spec, err := a.admit(label, `{containers: [{name: a, image: i, envFrom: [{secretRef: {name: s}}], env: [
  {name: KAFKA_BROKERS, value: "kafka-staging:9092"}, {name: KAFKA_SECURITY_PROTOCOL, value: SASL_SSL},
  {name: KAFKA_BOOTSTRAP_SERVERS, valueFrom: {secretKeyRef: {name: s, key: k}}}]}]}`)
	check(t, err)
	if env := fmt.Sprint(spec.Containers[0]["env"]); strings.Contains(env, "127.0.0.1") {
		t.Errorf("an address that may be another cluster's was replaced: %s", env)
	} else if !strings.Contains(env, "SASL_SSL") {
		t.Errorf("a container that still connects to the brokers has lost its protocol: %s", env)
	}

	_, err = a.admit(label, "{hostNetwork: true, containers: [{name: a, image: i}]}")
	if err == nil || !strings.Contains(err.Error(), "could use the sidecar's Kafka login") {
		t.Errorf("a pod with hostNetwork returned %v", err)
	}
}

func TestChartNamesTheCauseOfBadInput(t *testing.T) {
	a := newApp(t)
	a.kubectl("create", "quota", "cpu", "--hard=limits.cpu=4")
	for flags, want := range map[string]string{
		"install --set resources.limits.cpu=":   "the ResourceQuota cpu rejects pods",
		"install --set upstream=":               "upstream is missing",
		"install --set upstream=kafka":          `"kafka" is not HOST:PORT`,
		"install --set image=":                  "image is missing",
		"install --set upstraem=x":              "upstraem",
		"install --set joinTokenSecret=token":   "no Secret token with the key join-token",
		"install --set upstreamSecret=login":    "no Secret login with the key client.",
		"install --set podMonitor.enabled=true": "install the Prometheus Operator",
		"template":                              "name it in joinTokenSecret",
		"template --set joinTokenSecret=token":  "set networkPolicy.defaultDeny",
		"template --kube-version 1.28.0":        "no native sidecar containers",
		"template --kube-version 1.33.0 --api-versions apps/v1/Deployment --set networkPolicy.enabled=false,joinTokenSecret=token": "does not serve MutatingAdmissionPolicy",
	} {
		args := strings.Fields(flags)
		_, err := a.try("", "helm", append([]string{args[0], "orders", examples + "/chart", "-n", a.namespace,
			"--set", "upstream=" + upstream, "--set", "image=i,resources.limits.cpu=1,rewire.literal=true"}, args[1:]...)...)
		if err == nil || !strings.Contains(strings.SplitN(err.Error(), "\n", 2)[1], want) {
			t.Errorf("helm %s returned %v, want %q", flags, err, want)
		}
	}
}

// The namespace denies all traffic but the application's to Kafka and DNS, and has a quota on CPU limits.
func TestHelmWithDefaultDenyAndQuota(t *testing.T) {
	a := newApp(t)
	a.apply("apiVersion: networking.k8s.io/v1\nkind: NetworkPolicy\nmetadata: {name: default-deny}\n" +
		"spec: {podSelector: {}, policyTypes: [Ingress, Egress], " +
		"egress: [{ports: [{port: 9092}, {port: 53, protocol: UDP}]}]}")
	a.kubectl("create", "quota", "compute", "--hard=limits.cpu=20")
	a.installDirect()
	a.installChart("--set", "resources.limits.cpu=1")
	a.orderly("add the label", 3, a.addLabel)
}

func TestHelmWithAnchors(t *testing.T) {
	a := newApp(t)
	a.installDirect()
	original := a.installed()
	a.installChart("--set", "anchors.enabled=true", "--wait")
	a.orderly("add the label", 3, a.addLabel)
	a.scale(0, 3)

	removal := slices.Concat(a.pageBlocks("guides/migrating.md", "With the chart"), a.pageBlocks("guides/migrating.md", "Deleting the Secrets"))
	a.shell(t.TempDir())(strings.ReplaceAll(strings.Join(removal, ""), "orders", a.name))
	if left := a.installed(); left != original {
		t.Errorf("the removal has left:\n%s\nwant:\n%s", left, original)
	}
}

func TestHelmPostRenderer(t *testing.T) {
	a := newApp(t)
	chart := t.TempDir()
	check(t, os.Mkdir(filepath.Join(chart, "templates"), 0o755))
	writeFile(t, filepath.Join(chart, "Chart.yaml"), "{apiVersion: v2, name: app, version: 1.0.0}")
	writeFile(t, filepath.Join(chart, "templates/deployment.yaml"), a.deployment())
	t.Setenv("HELM_DATA_HOME", t.TempDir())
	t.Setenv("PATH", filepath.Dir(current.path)+":"+os.Getenv("PATH"))
	a.helm("plugin", "install", examples+"/post-renderer")
	a.createSecret()

	a.direct = true
	a.orderly("install without sidecars", 3, func() { a.helm("install", a.name, chart) })
	a.direct = false

	// Helm's stderr is a pipe in a CI job, or a file.
	upgrade := fmt.Sprintf("helm -n %s upgrade %s %s --post-renderer offset-sidecar", a.namespace, a.name, chart) +
		" --post-renderer-args=--upstream-from=KAFKA_BOOTSTRAP_SERVERS --post-renderer-args=--fail-on-warning"
	for flag, want := range map[string]string{
		"--name=typo":           "matches no workload",
		"--network-policy":      "Warning: ",
		"--default-deny=egress": "-sidecars -n " + a.namespace,
	} {
		for _, redirection := range []string{"2>&1", `2>"$0" 7>&2 || ! cat "$0"`} {
			command := upgrade + " --post-renderer-args=" + flag + " " + redirection
			out, err := a.try("", "sh", "-c", command, filepath.Join(t.TempDir(), "log"))
			if err == nil || !strings.Contains(out, want) {
				t.Errorf("%s: want a failure with %q, got %v:\n%s", command, want, err, out)
			}
		}
	}
	if strings.Contains(a.kubectl("get", "deployments,services", "-o", "yaml"), "sidecar") {
		t.Error("a failed upgrade has installed something")
	}

	a.orderly("upgrade with the post-renderer", 3, func() {
		a.helm("upgrade", a.name, chart, "--post-renderer", "offset-sidecar",
			"--post-renderer-args", "--upstream="+upstream, "--post-renderer-args", "--image="+current.image)
		a.waitForRollout("deployment/" + a.name)
	})
}

func TestHelmUninstallNeedsNoHandover(t *testing.T) {
	a := newApp(t)
	a.installDirect()
	a.installChart()
	a.orderly("add the label", 3, a.addLabel)
	a.scale(0, 3) // so that the sidecars own the group
	a.helm("uninstall", a.name, "--wait")
	wait.For(t, "the API server has unloaded both policies", func() bool {
		spec, err := a.admit("offset-sidecar/cluster: "+a.name, "{containers: ["+a.container()+"]}")

		// It reloads each kind on its own timer, so the policy that checks the label can outlast the injection.
		if err != nil && strings.Contains(err.Error(), "names no Helm release") {
			return false
		}
		check(t, err)
		return len(spec.InitContainers) == 0
	})
	a.rollBack("restart without the chart", a.restart)
}

func TestChartRendersForOtherPlatforms(t *testing.T) {
	for _, c := range []struct {
		flags, text string
		want        bool
	}{
		{"-s templates/anchors.yaml", "fsGroup: 65532", true},
		{"--api-versions security.openshift.io/v1", "fsGroup", false},
		{"-s templates/anchors.yaml -s templates/hook.yaml", "runAsUser", false},
		{"-s templates/hook.yaml", "linkerd.io/inject: disabled", true},
		{"-s templates/hook.yaml", `sidecar.istio.io/inject: "false"`, true},
		{"", "kind: NetworkPolicy", true},
		{"", "endPort", false},
		{"", "--require-import", false},
		{"--set requireImport=false", "--require-import=false", true},
		{"--set networkPolicy.defaultDeny=none", "endPort: 65535", true},
		{"--set ipv6Only=true", "localhost:19092", true},
		{"--set ipv6Only=true", "127.0.0.1:19092", false},
		{"", "/livez?consumers", false},
		{"--set livenessProbe=null", "/livez?consumers", false}, // as after 'helm upgrade --reuse-values'
		{"--set livenessProbe.enabled=true", "/livez?consumers", true},
		{"", "/readyz?consumers", false},
		{"--set consumerReadiness=true -s templates/injection.yaml", "/readyz?consumers", true},
		{"--set consumerReadiness=true -s templates/injection.yaml", "POD_UID", true},
		{"--set consumerReadiness=true -s templates/anchors.yaml", "/readyz?consumers", false},
	} {
		out, err := exec.Command("helm", append([]string{"template", "orders", examples + "/chart",
			"--set", "upstream=kafka:9092,image=i,rewire.literal=true,anchors.enabled=true,networkPolicy.defaultDeny=ingress,joinTokenSecret=token"},
			strings.Fields(c.flags)...)...).Output()
		if err != nil || strings.Contains(string(out), c.text) != c.want {
			t.Errorf("helm template %s: error %v, want the presence of %q to be %v", c.flags, err, c.text, c.want)
		}
	}
}

func TestChartNeedsAChoiceOfRewiringAndAPlaceForPrivateOffsets(t *testing.T) {
	const literal = "--set rewire.literal=true "
	const private = literal + "--set extraArgs={--upstream-offsets=import} "
	const fromSecret = `--set-json extraEnv=[{"name":"OFFSET_SIDECAR_UPSTREAM_OFFSETS","valueFrom":{"secretKeyRef":{}}}]`
	for flags, want := range map[string]string{
		"":                                     "Choose how to rewire",
		"--set rewire.enabled=true":            "Choose how to rewire", // as after 'helm upgrade --reuse-values'
		literal:                                "",
		"--set rewire.enabled=false":           "",
		"--set rewire.variables={BROKERS}":     "",
		private:                                "only copy of the offsets",
		private + "--set anchors.enabled=true": "",
		private + "--set podsHaveVolume=true":  "",
		literal + fromSecret:                   "cannot see --upstream-offsets",
		literal + "--set extraArgs={--config=/c.yaml}":                           "cannot see --upstream-offsets",
		literal + "--set extraArgs={--config=/c.yaml,--upstream-offsets=mirror}": "",
	} {
		out, err := exec.Command("helm", append([]string{"template", "orders", examples + "/chart",
			"--set", "upstream=kafka:9092,image=i,networkPolicy.enabled=false,joinTokenSecret=token"},
			strings.Fields(flags)...)...).CombinedOutput()
		if (err == nil) != (want == "") || !strings.Contains(string(out), want) {
			t.Errorf("helm template %s: got %v, want %q: %.300s", flags, err, want, out)
		}
	}
}

func TestChartAdaptsToThePod(t *testing.T) {
	a := newApp(t)
	a.kubectl("label", "namespace", a.namespace, "pod-security.kubernetes.io/enforce-")
	a.installChart("--set", "livenessProbe.enabled=true")
	admit := func(labels, fields string) podSpec {
		spec, err := a.admit("offset-sidecar/cluster: "+a.name+labels,
			"{"+strings.ReplaceAll(fields, "{name:", "{image: i, name:")+"}")
		check(t, err)
		return spec
	}
	for user, want := range map[string]string{"null": "<nil>", "0": "65532", "1000": "65532", "1000680000": "<nil>"} {
		sidecar := admit("", "containers: [{name: a}], securityContext: {runAsUser: "+user+"}").InitContainers[0]
		if got := fmt.Sprint(sidecar["securityContext"].(map[string]any)["runAsUser"]); got != want {
			t.Errorf("in a pod of user %s, the sidecar has user %s, want %s", user, got, want)
		}
	}
	env := admit(", rollouts-pod-template-hash: x", "containers: [{name: a}]").InitContainers[0]["env"]
	if !strings.Contains(fmt.Sprint(env), "rollouts-pod-template-hash") {
		t.Errorf("the pod of a Rollout has no revision: %v", env)
	}
	const args = `args: ["` + upstream + `"]`
	for _, c := range []struct{ labels, containers, want string }{
		{"", "{name: linkerd-proxy}, {name: a}, {name: logs}", "[a]"},
		{"", "{name: logs}, {name: a, " + args + "}, {name: b, env: [{value: '" + upstream + "', name: KAFKA_BROKERS}]}", "[a b]"},
		{"", "{name: logs}, {name: a, " + args + ", livenessProbe: {tcpSocket: {port: 80}}}", "[]"},
		{`}, annotations: {offset-sidecar/consumers: "b, c"`, "{name: a, " + args + "}, {name: b}, {name: c}", "[b c]"},
	} {
		var probed []any
		for _, container := range admit(c.labels, "containers: ["+c.containers+"]").Containers {
			if strings.Contains(fmt.Sprint(container["livenessProbe"]), "path:/livez?consumers port:19090") {
				probed = append(probed, container["name"])
			}
		}
		if fmt.Sprint(probed) != c.want {
			t.Errorf("of %s, %v have the probe, want %s", c.containers, probed, c.want)
		}
	}
}
