package manifest

import (
	"errors"
	"io"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/subcommand"
	"github.com/offset-sidecar/offset-sidecar/internal/cmdtest"
	"github.com/offset-sidecar/offset-sidecar/sidecar/exit"
	"github.com/urfave/cli/v2"
	"go.yaml.in/yaml/v3"
)

const kubernetesExamples = "../../../examples/kubernetes/"

// call runs a program that has only 'manifest' and a subcommand that validates a sidecar's settings.
func call(t *testing.T, env []string, args ...string) (code int, stdout, stderr string) {
	t.Helper()
	vars := map[string]string{"HOME": t.TempDir()}
	for _, e := range env {
		name, value, _ := strings.Cut(e, "=")
		vars[name] = value
	}
	check := func(c *subcommand.Invocation) error {
		config, err := c.Config("run")
		if err == nil {
			err = config.Validate(true)
		}
		return err
	}
	var out, errOut strings.Builder
	p := subcommand.Program{
		Subcommands: func(p *subcommand.Program) []*cli.Command {
			return []*cli.Command{Command(p), p.NewCommand("check", "validate a sidecar's settings", check, subcommand.Flags("run"))}
		},
		Stdout: &out, Stderr: &errOut, Lookup: func(name string) (string, bool) { v, ok := vars[name]; return v, ok },
	}
	code = p.Run(append([]string{"offset-sidecar"}, args...))
	return code, out.String(), errOut.String()
}

func TestAutoRecoverIsOnUnlessDisabled(t *testing.T) {
	args := []string{"manifest", cmdtest.File(t, "web.yaml", bare), "--upstream", "kafka:9092"}
	for flag, want := range map[string]string{"--cluster=orders": "- --auto-recover\n", "--auto-recover=false": "- --auto-recover=false\n"} {
		if code, out, errOut := call(t, nil, append(args, flag)...); code != 0 || !strings.Contains(out, want) {
			t.Errorf("with %s: exit code %d, want %q in:\n%s%s", flag, code, want, out, errOut)
		}
	}
}

// object is a decoded Kubernetes object.
type object map[string]any

// at returns the value at a path of keys and indexes.
func (o object) at(path ...any) any {
	var v any = map[string]any(o)
	for _, step := range path {
		switch step := step.(type) {
		case string:
			m, _ := v.(map[string]any)
			v = m[step]
		case int:
			if l, _ := v.([]any); step < len(l) {
				v = l[step]
			} else {
				v = nil
			}
		}
	}
	return v
}

// objects returns the objects in content, by kind and name.
func objects(t *testing.T, content string) map[string]object {
	t.Helper()
	all := map[string]object{}
	for d := yaml.NewDecoder(strings.NewReader(content)); ; {
		var fields map[string]any
		if err := d.Decode(&fields); errors.Is(err, io.EOF) {
			return all
		} else if err != nil {
			t.Fatalf("%v in\n%s", err, content)
		}
		o := object(fields)
		all[o.at("kind").(string)+" "+o.at("metadata", "name").(string)] = o
	}
}

func readExample(t *testing.T, name string) string {
	t.Helper()
	content, err := os.ReadFile(kubernetesExamples + name)
	if err != nil {
		t.Fatal(err)
	}
	return string(content)
}

// startsInPod checks that the program accepts a sidecar container's arguments and environment.
func startsInPod(t *testing.T, container any) {
	t.Helper()
	c := object(container.(map[string]any))
	env := []string{}
	given, _ := c.at("env").([]any) // a single sidecar has no env
	for _, e := range given {
		value := "x"
		if name := e.(map[string]any)["name"].(string); name == "POD_IP" {
			value = "192.0.2.7"
		} else if set, ok := e.(map[string]any)["value"]; ok {
			value = set.(string)
		}
		env = append(env, e.(map[string]any)["name"].(string)+"="+value)
	}
	args := []string{"check"}
	for _, a := range c.at("args").([]any)[1:] {
		args = append(args, a.(string))
	}
	if code, _, stderr := call(t, env, args...); code != 0 {
		t.Errorf("%v: %s", args, stderr)
	}
}

func TestKubernetesExamplesHaveValidSettings(t *testing.T) {
	files, err := filepath.Glob(kubernetesExamples + "*.yaml")
	if err != nil {
		t.Fatal(err)
	}
	found := 0
	for _, file := range files {
		for name, o := range objects(t, readExample(t, filepath.Base(file))) {
			for _, list := range []string{"initContainers", "containers"} {
				if c := o.at("spec", "template", "spec", list, 0); c != nil && c.(map[string]any)["name"] == "offset-sidecar" {
					found++
					t.Run(filepath.Base(file)+" "+name, func(t *testing.T) { startsInPod(t, c) })
				}
			}
		}
	}
	if found != 4 {
		t.Errorf("found %d sidecars, want 4", found)
	}
}

// The recovery example must mount the same volumes as the deployment that it recovers.
func TestTheRecoveryExampleFindsTheVolumes(t *testing.T) {
	set := objects(t, readExample(t, "statefulset.yaml"))["StatefulSet orders"]
	pod := objects(t, readExample(t, "recover.yaml"))["Pod recover-orders-0"]
	claim := set.at("spec", "volumeClaimTemplates", 0, "metadata", "name").(string) + "-orders-0"
	if got := pod.at("spec", "volumes", 0, "persistentVolumeClaim", "claimName"); got != claim {
		t.Errorf("claimName = %v, want %s", got, claim)
	}
	args := pod.at("spec", "containers", 0, "args").([]any)
	mount := pod.at("spec", "containers", 0, "volumeMounts", 0, "mountPath").(string)
	if args[0] != "recover" || args[1] != "--data-dir="+mount ||
		!slices.Contains(set.at("spec", "template", "spec", "initContainers", 0, "args").([]any), args[1]) {
		t.Errorf("%v", args)
	}
}

// The examples match the command's output, and running the command on them changes nothing.
func TestManifestLeavesExamplesUnchanged(t *testing.T) {
	for _, c := range []struct {
		file, kind string
		flags      []string
	}{
		{"deployment.yaml", "", []string{"--disruption-budget", "--spread"}},
		{"anchors.yaml", "Deployment", []string{"--role", "client", "--join", "orders-sidecars"}},
	} {
		content := readExample(t, c.file)
		if c.kind != "" { // only that object of the file
			parts := strings.Split(content, "\n---\n")
			content = parts[slices.IndexFunc(parts, func(p string) bool { return strings.Contains(p, "\nkind: "+c.kind+"\n") })]
		}
		file := cmdtest.File(t, "in.yaml", content)
		code, out, stderr := call(t, nil, append([]string{"manifest", file, "--full", "--upstream", "kafka:9092"}, c.flags...)...)
		if code != 0 {
			t.Fatal(stderr)
		}
		want, have := objects(t, content), objects(t, out)
		for name, o := range want {
			if !reflect.DeepEqual(o, have[name]) {
				t.Errorf("%s: %s is\n%v\nwant\n%v", c.file, name, have[name], o)
			}
		}
		if len(have) != len(want) {
			t.Errorf("%s has %d objects, want %d", c.file, len(have), len(want))
		}
	}
}

const bare = `# kept
apiVersion: apps/v1
kind: Deployment
metadata: {name: web, namespace: shop}
spec:
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web, tier: front}}
    spec:
      initContainers: [{name: migrate, image: m}]
      containers: [{name: web, image: w}] # and this
`

func TestManifestPrintsPatchOrFullFile(t *testing.T) {
	file := cmdtest.File(t, "web.yaml", bare)
	code, out, stderr := call(t, nil, "manifest", "--upstream", "kafka:9092", "--image", "r/s:1", "--mirror-every", "1s", file)
	if code != 0 {
		t.Fatal(stderr)
	}
	patch := objects(t, out)["Deployment web"]
	sidecar := patch.at("spec", "template", "spec", "initContainers", 0)
	startsInPod(t, sidecar)
	if c := object(sidecar.(map[string]any)); c.at("image") != "r/s:1" || !slices.Contains(c.at("args").([]any), any("--mirror-every=1s")) {
		t.Errorf("%v", c)
	}
	if patch.at("spec", "template", "spec", "containers") != nil || patch.at("metadata", "namespace") != "shop" {
		t.Errorf("unexpected patch:\n%s", out)
	}
	for _, advice := range []string{"kubectl patch deployment web -n shop --patch-file", "kubectl create secret generic web-sidecars -n shop"} {
		if !strings.Contains(stderr, advice) {
			t.Errorf("no %q in\n%s", advice, stderr)
		}
	}

	if strings.Contains(stderr, "is not published") {
		t.Errorf("warned about the default image despite --image:\n%s", stderr)
	}

	code, out, stderr = call(t, nil, "manifest", file, "--full", "--upstream", "kafka:9092", "--join-token", "s: {")
	if code != 0 || !strings.Contains(stderr, "The image offset-sidecar is not published") {
		t.Fatal(stderr)
	}
	all := objects(t, out)
	web := all["Deployment web"]
	if web.at("spec", "template", "spec", "initContainers", 0, "name") != "offset-sidecar" ||
		web.at("spec", "template", "spec", "initContainers", 1, "name") != "migrate" {
		t.Errorf("the sidecar is not the first to start:\n%s", out)
	}
	if !strings.Contains(out, "# kept") || !strings.Contains(out, "# and this") {
		t.Errorf("comments are lost:\n%s", out)
	}
	if s := all["Service web-sidecars"]; !reflect.DeepEqual(s.at("spec", "selector"), map[string]any{"app": "web"}) ||
		s.at("metadata", "namespace") != "shop" {
		t.Errorf("%v", s)
	}
	if s := all["Secret web-sidecars"]; s.at("stringData", "join-token") != "s: {" || strings.Contains(stderr, "create secret") {
		t.Errorf("%v", s)
	}
}

// The local --upstream-config file becomes a mounted Secret.
func TestManifestMountsTheLogin(t *testing.T) {
	file, token := cmdtest.File(t, "web.yaml", bare), cmdtest.File(t, "token", "")
	login := cmdtest.File(t, "client.properties",
		"security.protocol=SASL_SSL\nsasl.mechanism=OAUTHBEARER\nsasl.oauthbearer.token.endpoint.url=file://"+token+"\n")
	code, out, stderr := call(t, nil, "manifest", file, "--upstream", "kafka:9093", "--upstream-config", login)
	if code != 0 || !strings.Contains(stderr, "kubectl create secret generic web-sidecars-login -n shop --from-file=client.properties="+login+" --from-file="+token+"\n") {
		t.Fatal(stderr)
	}
	pod := objects(t, out)["Deployment web"].at("spec", "template", "spec")
	sidecar := object(object(pod.(map[string]any)).at("initContainers", 0).(map[string]any))
	if !slices.Contains(sidecar.at("args").([]any), any("--upstream-config=/kafka/client.properties")) ||
		sidecar.at("volumeMounts", 1, "mountPath") != "/kafka" ||
		object(pod.(map[string]any)).at("volumes", 1, "projected", "sources", 1, "secret", "name") != "web-sidecars-login" {
		t.Errorf("%s", out)
	}
}

func TestSidecarOfExclusiveJobHasNoPeers(t *testing.T) {
	job := cmdtest.File(t, "job.json", `{"apiVersion": "batch/v1", "kind": "CronJob", "metadata": {"name": "nightly"}, "spec": {"schedule": "0 3 * * *",
		"concurrencyPolicy": "Forbid", "jobTemplate": {"spec": {
		"template": {"spec": {"restartPolicy": "Never", "containers": [{"name": "c", "image": "i"}]}}}}}}`)
	code, out, stderr := call(t, nil, "manifest", job, "--full", "--upstream", "kafka:9092")
	if code != 0 {
		t.Fatal(stderr)
	}
	all := objects(t, out)
	sidecar := all["CronJob nightly"].at("spec", "jobTemplate", "spec", "template", "spec", "initContainers", 0)
	if len(all) != 1 || sidecar == nil || strings.Contains(out, "--join") || strings.Contains(out, `{"`) ||
		all["CronJob nightly"].at("spec", "jobTemplate", "spec", "podReplacementPolicy") != "Failed" {
		t.Fatalf("%s", out)
	}
	startsInPod(t, sidecar)
}

func TestManifestReportsInvalidInput(t *testing.T) {
	service := "kind: Service\nmetadata: {name: s}\n"
	for name, c := range map[string]struct {
		in   string
		args []string
		want string
	}{
		"no workload":     {service, nil, "only: Service; the supported kinds are CronJob, DaemonSet, Deployment"},
		"a pod":           {"kind: Pod\nmetadata: {name: p}\n", nil, "only: Pod"},
		"duplicate name":  {bare + "---\n" + bare, nil, "two workloads are named web"},
		"shared cluster":  {bare + "---\n" + strings.Replace(bare, "name: web,", "name: b,", 1), []string{"--upstream", "k:1", "--cluster", "c"}, "--cluster c names one application"},
		"unknown name":    {bare, []string{"--upstream", "k:1", "--name", "wep"}, "Deployment/web"},
		"Helm template":   {"metadata:\n  name: {{ .Release.Name }}\n", nil, "render it first"},
		"template action": {"{{- if eq 1 1 }}\nkind: Deployment\n{{- end }}\n", nil, "render it first"},
		"docker-compose":  {"services: {web: {image: w}}\n", nil, "examples/docker-compose"},
		"no template":     {"kind: Deployment\nmetadata: {name: d}\n", nil, "line 1 has no name or no pod template"},
		"empty file":      {"", nil, "is empty"},
		"garbage":         {"a: b: c", nil, "neither YAML nor JSON"},
		"plain text":      {"hello", nil, "line 1 is not a Kubernetes object"},
		"no upstream":     {bare, []string{}, "--upstream is missing"},
		"unknown flag":    {bare, []string{"--data-dir", "x"}, "unknown flag --data-dir"},
		"unmounted file":  {bare, []string{"--listen-cert", "tls.crt"}, "unknown flag --listen-cert"},
		"wrong value":     {bare, []string{"--upstream", "kafka"}, "HOST:PORT"},
		"no arbiter":      {workloadOf("DaemonSet", "", ""), []string{"--upstream", "k:1", "--upstream-offsets", "off"}, "--bootstrap-expect"},
		"client, no join": {bare, []string{"--upstream", "k:1", "--role", "client"}, "--role client needs --join"},
		"wrong quantity":  {bare, []string{"--upstream", "k:1", "--limits", "cpu=much"}, "--limits cpu=much: expected"},
		"wrong direction": {bare, []string{"--upstream", "k:1", "--default-deny", "in"}, "ingress, egress or both"},
		"policy in patch": {bare, []string{"--upstream", "k:1", "--network-policy"}, "add --full"},
		"wrong sharing":   {bare, []string{"--upstream", "k:1", "--share-sidecars", "deploy/web"}, "--share-sidecars"},
	} {
		t.Run(name, func(t *testing.T) {
			if c.args == nil {
				c.args = []string{"--upstream", "kafka:9092"}
			}
			code, out, stderr := call(t, nil, append([]string{"manifest", cmdtest.File(t, "in.yaml", c.in)}, c.args...)...)
			if code != exit.Usage || out != "" || !strings.Contains(stderr, c.want) {
				t.Errorf("%d %s%s", code, out, stderr)
			}
		})
	}
}

func TestUserIsToldToCreateASecretThatIsNotPrinted(t *testing.T) {
	args := []string{"manifest", cmdtest.File(t, "web.yaml", bare), "--upstream", "kafka:9092", "--join-token=s3cret"}
	for secret, flags := range map[string][]string{"web": nil, "main": {"--full", "--share-sidecars=main"}} {
		code, out, stderr := call(t, nil, append(args, flags...)...)
		want := "kubectl create secret generic " + secret + "-sidecars -n shop --from-literal=join-token=TOKEN\n"
		if code != 0 || !strings.Contains(stderr, want) || strings.Contains(out+stderr, "s3cret") {
			t.Errorf("%v: exit code %d, want %q and no token in:\n%s", flags, code, want, stderr)
		}
	}
}
