//go:build kubernetes && long

package kubernetes

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"
)

// repository is a folder with a base, its component and overlays.
type repository struct {
	*app // only runs the programs
	dir  string
}

func newRepository(t *testing.T, files map[string]string) repository {
	r := repository{&app{t: t}, t.TempDir()}
	for name, content := range files {
		writeFile(t, filepath.Join(r.dir, name), content)
	}
	return r
}

func (r repository) tryBuild(dir string) (string, error) {
	return r.try("", "kustomize", "build", "--enable-helm", filepath.Join(r.dir, dir))
}

func (r repository) build(dir string) string {
	r.t.Helper()
	out, err := r.tryBuild(dir)
	check(r.t, err)
	return out
}

// writeComponent runs the guide's command.
func (r repository) writeComponent(flags ...string) {
	r.t.Helper()
	r.run(r.build("base"), current.path, append([]string{"manifest", "-", "--component", r.dir + "/sidecar",
		"--rewire", "--upstream-from", "KAFKA_BOOTSTRAP_SERVERS"}, flags...)...)
}

// Each overlay's topic exists only in its own Kafka cluster.
func TestEachOverlayReachesItsOwnKafka(t *testing.T) {
	const productionBrokers = "production.default:9292"
	stop, err := startKafka("production", "9292")
	check(t, err)
	t.Cleanup(stop)
	staging := newApp(t)
	production := newAppOn(t, productionBrokers, productionBrokers)

	base := &app{name: "orders", namespace: "$(TOPIC)"}
	overlay := func(a *app) string {
		return fmt.Sprintf(`namespace: %s
resources: [../base]
components: [../sidecar]
images: [{name: offset-sidecar, newName: %q}]
configMapGenerator: [{name: orders, behavior: merge, literals: [TOPIC=%[1]s, "KAFKA_BOOTSTRAP_SERVERS=%[3]s"]}]
`, a.namespace, current.image, a.brokers)
	}
	r := newRepository(t, map[string]string{
		"base/kustomization.yaml": "resources: [orders.yaml]\n" +
			"configMapGenerator: [{name: orders, literals: ['KAFKA_BOOTSTRAP_SERVERS=" + upstream + "']}]",
		"base/orders.yaml": strings.Replace(base.deployment(),
			`env: [{name: KAFKA_BOOTSTRAP_SERVERS, value: ""}]`, "envFrom: [configMapRef: {name: orders}]", 1),
		"staging-orders/kustomization.yaml": overlay(staging) + "namePrefix: staging-",
		"orders-eu/kustomization.yaml":      overlay(production) + "nameSuffix: -eu",
	})
	r.writeComponent("--spread", "--disruption-budget", "--default-deny=none")

	for name, a := range map[string]*app{"staging-orders": staging, "orders-eu": production} {
		a.name = base.name
		a.createSecret()
		a.name = name
		a.orderly("install "+name, 3, func() { a.rollOut(r.build(name)) })
		a.kubectl("wait", "pdb", "--all", "--for=jsonpath={.status.currentHealthy}=3")
	}
}

// renderedContainers returns the containers of the Deployment in a file, one per line, in the order of their start.
func renderedContainers(t *testing.T, file string) (lines []string) {
	type container struct {
		Name string
		Args []string
		Env  []struct{ Name, Value string }
	}
	var object struct {
		Kind string
		Spec struct {
			Template struct {
				Spec struct {
					Init       []container `yaml:"initContainers"`
					Containers []container
				}
			}
		}
	}
	for d := yaml.NewDecoder(strings.NewReader(file)); object.Kind != "Deployment"; {
		check(t, d.Decode(&object))
	}
	pod := object.Spec.Template.Spec
	for _, c := range append(pod.Init, pod.Containers...) {
		lines = append(lines, strings.ReplaceAll(fmt.Sprint(c), "127.0.0.1:19092", "SIDECAR"))
	}
	return lines
}

const crowdedDeployment = `apiVersion: apps/v1
kind: Deployment
metadata: {name: orders}
spec:
  template:
    spec:
      initContainers:
        - name: istio-proxy
        - {name: migrate, args: [orders]}
        - {name: wait, env: [{name: SEEDS, value: "staging:9092"}]}
      containers:
        - name: logs
        - name: app
          args: [--topic=old, "--brokers=staging:9092"]
          env:
            - {name: KAFKA_BOOTSTRAP_SERVERS, value: "staging:9092"}
            - {name: HEAP, value: 1g}
            - {name: OPTIONS, value: "-Xmx$(HEAP) -Dkafka=staging:9092"}
`

func TestComponentChangesNothingElseInThePod(t *testing.T) {
	r := newRepository(t, map[string]string{
		"base/kustomization.yaml": "resources: [orders.yaml]",
		"base/orders.yaml":        crowdedDeployment,
		"prod/kustomization.yaml": "{resources: [../base], components: [../sidecar], namePrefix: prod-}",
	})
	r.writeComponent()
	changeBase := func(old, next string) {
		writeFile(t, r.dir+"/base/orders.yaml", strings.Replace(crowdedDeployment, old, next, 1))
	}

	changeBase("--topic=old", "--topic=new")
	got := renderedContainers(t, r.build("prod"))
	for i, want := range []string{
		"{istio-proxy ", "{offset-sidecar ", "{migrate [orders] ", "{wait [] [{SEEDS SIDECAR}]}", "{logs ",
		"{app [--topic=new --brokers=SIDECAR] " +
			"[{KAFKA_BOOTSTRAP_SERVERS SIDECAR} {HEAP 1g} {OPTIONS -Xmx$(HEAP) -Dkafka=SIDECAR}]}",
	} {
		if !strings.HasPrefix(got[i], want) {
			t.Errorf("container %d is %s, want %s", i, got[i], want)
		}
	}

	for old, want := range map[string]string{
		"orders": "nothing selected", "--brokers": "test failed", "wait": "is missing for replacement source",
	} {
		changeBase(old, "other")
		if _, err := r.tryBuild("prod"); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("after a change of %s, the build returned %v, want %q", old, err, want)
		}
	}
}

func TestOverlaysPatchesByPositionKeepTheirTargets(t *testing.T) {
	const base = `apiVersion: apps/v1
kind: Deployment
metadata: {name: orders}
spec:
  template:
    spec:
      volumes: [{name: cache, emptyDir: {}}]
      containers:
        - name: app-metrics
          envFrom: [configMapRef: {name: kafka}]
          env: [{name: TARGET, value: "up($(KAFKA_BOOTSTRAP_SERVERS))"}, {name: LEVEL, value: info}]
        - name: app
          env:
            - {name: OLD_KAFKA_BOOTSTRAP_SERVERS, value: "old:9092"}
            - {name: TENANT, value: test}
            - name: "KAFKA_BOOTSTRAP_SERVERS" # quoted, as in many charts
              valueFrom: {configMapKeyRef: {name: kafka, key: KAFKA_BOOTSTRAP_SERVERS}}
`
	r := newRepository(t, map[string]string{
		"base/kustomization.yaml": "resources: [orders.yaml]\n" +
			"configMapGenerator: [{name: kafka, literals: ['KAFKA_BOOTSTRAP_SERVERS=kafka:9092']}]",
		"base/orders.yaml": base,
		"prod/kustomization.yaml": `resources: [../base]
components: [../sidecar]
nameSuffix: -eu
patches:
  - target: {kind: Deployment}
    patch: |
      - {op: replace, path: /spec/template/spec/containers/0/env/1/value, value: warn}
      - {op: replace, path: /spec/template/spec/containers/1/env/1/value, value: acme}
      - {op: test, path: /spec/template/spec/volumes/0/name, value: cache}
      - {op: add, path: /spec/template/metadata/annotations, value: {owner: sales}}
`,
	})
	r.writeComponent("--assume-upstream") // the sidecar can follow only one container's definition of the variable
	expect := func(want string) {
		t.Helper()
		if got := strings.Join(renderedContainers(t, r.build("prod"))[1:], "\n"); got != want {
			t.Errorf("the containers are\n%s\nwant\n%s", got, want)
		}
	}
	const metrics = "{app-metrics [] [{TARGET up(SIDECAR)} {LEVEL warn} {KAFKA_BOOTSTRAP_SERVERS SIDECAR}]}\n"
	const app = "{app [] [{OLD_KAFKA_BOOTSTRAP_SERVERS old:9092} {TENANT acme} "
	expect(metrics + app + "{KAFKA_BOOTSTRAP_SERVERS SIDECAR}]}")
	check(t, containsAll(r.build("prod"), "cluster: orders-eu", "service: orders-sidecars-eu"))

	// The component follows a base in which the variable has moved.
	writeFile(t, r.dir+"/base/orders.yaml", strings.Replace(base, "test}", "test}\n            - {name: NEW, value: x}", 1))
	expect(metrics + app + "{NEW x} {KAFKA_BOOTSTRAP_SERVERS SIDECAR}]}")
}

func TestComponentWorksOnABaseInFlowStyle(t *testing.T) {
	r := newRepository(t, map[string]string{
		"base/kustomization.yaml": "resources: [orders.yaml]",
		"base/orders.yaml": "apiVersion: apps/v1\nkind: Deployment\nmetadata: {name: orders}\n" +
			"spec: {template: {spec: {containers: [{name: app, envFrom: [secretRef: {name: kafka}]}]}}}",
		"prod/kustomization.yaml": "{resources: [../base], components: [../sidecar]}",
	})
	r.writeComponent()
	if got := renderedContainers(t, r.build("prod")); len(got) != 2 {
		t.Errorf("want the sidecar and the application, got %v", got)
	}
}

func TestComponentFollowsAChartsValues(t *testing.T) {
	a := newApp(t)
	template := strings.Replace(a.deployment(), upstream, "{{ .Values.brokers }}", 1)
	files := map[string]string{}
	for dir, brokers := range map[string]string{"base": "absent.default:9092", "prod": upstream} {
		files[dir+"/charts/app/Chart.yaml"] = "{apiVersion: v2, name: app, version: 1.0.0}"
		files[dir+"/charts/app/values.yaml"] = "brokers: " + brokers
		files[dir+"/charts/app/templates/deployment.yaml"] = template
		files[dir+"/kustomization.yaml"] = "helmCharts: [{name: app, releaseName: app}]\n"
	}
	files["prod/kustomization.yaml"] += "components: [../sidecar]\nnamespace: " + a.namespace
	r := newRepository(t, files)
	r.writeComponent("--image", current.image)

	a.installDirect()
	a.createSecret()
	a.orderly("add the component", 3, func() { a.rollOut(r.build("prod")) })
}
