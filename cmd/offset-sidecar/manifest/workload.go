package manifest

import (
	"cmp"
	"fmt"
	"maps"
	"net"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/subcommand"
	"github.com/offset-sidecar/offset-sidecar/replicate"
	"github.com/offset-sidecar/offset-sidecar/sidecar/settings"
	"go.yaml.in/yaml/v3"
)

// clusterLabel is on every pod of a sidecar cluster, whichever workload it belongs to.
const clusterLabel = "offset-sidecar/cluster"

// workload is an object that gets a sidecar, with the values for sidecar.tmpl.
type workload struct {
	APIVersion, Kind, Name, Namespace, Image, ClientAddr string
	Full, Component, Spread, Budget, Policy              bool
	Args, Upstream, UpstreamPorts                        []string
	Env, Requests, Limits, Selector                      map[string]string

	Shared     string          // workload that names the cluster and the Secrets: this one, or --share-sidecars
	Peers      bool            // whether the sidecar joins others
	Service    bool            // whether the pods need a Service
	StoresData bool            // whether the sidecar has a data directory
	Expect     int             // --bootstrap-expect
	Ordered    bool            // whether bootstrapping needs pods that start only after this one is ready
	Strict     bool            // --strict-ready, with which a postStart hook would wait for the upstream cluster
	AwaitsJoin bool            // --consumer-readiness
	Revision   string          // label that holds the pod's revision
	Token      string          // join token for the Secret; "" if the user creates the Secret
	Ports      map[string]int  // the sidecar's ports, by flag name
	Denied     map[string]bool // whether other policies deny "ingress" and "egress"

	Renamable    []renamable
	Login        login
	InternalName string // prefix of the sidecars' own group and topic in Kafka
	HoldsLease   bool   // whether the sidecars use that group
	Elects       bool   // whether they use that topic

	rewires           bool // --rewire
	isBackfill        bool // --backfill
	addsProbe         bool // --liveness-probe
	checksACLs        bool // --client-acls upstream
	requiresImport    bool // whether groups fail if the sidecar cannot read their offsets in Kafka
	hasPrivateOffsets bool // whether some group's commits are not copied to Kafka

	upstreamFrom upstreamVariables // if set, Upstream is only for checks, and may be empty
	command      commandLine
	input        *manifestFile
	object       *yaml.Node
	mentions     []*mention
	guesses      []string // see guess
	report
}

// podPath returns the path of the pod template, followed by path.
func (w *workload) podPath(path ...string) []string {
	return slices.Concat(workloadKinds[w.Kind].pods, path)
}

// spec returns the pod spec.
func (w *workload) spec() *yaml.Node { return nodeAt(w.object, w.podPath("spec")...) }

var (
	resource     = regexp.MustCompile(`^(cpu|memory|ephemeral-storage)=([0-9]*\.?[0-9]+(?:[mkMGT]|[KMGT]i)?)$`)
	workloadName = regexp.MustCompile(`^\w[\w.-]*$`)
)

// readFlags reads the flags that shape the pod and the objects around it.
func (w *workload) readFlags(c *subcommand.Invocation, config *settings.Config) error {
	deny := c.String("default-deny")
	w.Denied = map[string]bool{"ingress": deny == "both", "egress": deny == "both", deny: true}
	w.Shared, w.Peers = cmp.Or(c.String("share-sidecars"), w.Name), c.IsSet("share-sidecars")
	w.Image = c.String("image")
	w.Full = c.Bool("full")
	w.Component = c.String("component") != ""
	w.addsProbe = c.Bool("liveness-probe")
	w.AwaitsJoin = c.Bool("consumer-readiness")
	w.Policy = deny != ""
	w.Spread = c.Bool("spread") && nodeAt(w.spec(), "topologySpreadConstraints") == nil
	hasScale := w.Kind == "Deployment" || w.Kind == "StatefulSet" || w.Kind == "Rollout"
	w.Budget = c.Bool("disruption-budget") && hasScale

	w.Token = config.Peers.Token
	w.Expect = config.Peers.BootstrapExpect
	w.Strict = config.Admin.StrictReady
	w.Ordered = w.Expect > 1 && w.Kind == "StatefulSet" && text(w.object, "spec", "podManagementPolicy") != "Parallel"
	w.StoresData = config.Peers.Role != replicate.RoleClient
	w.checksACLs = config.Proxy.CheckACLs
	w.hasPrivateOffsets = config.Mirror.Modes.AnyPrivate()
	for _, seed := range w.Upstream {
		w.UpstreamPorts = append(w.UpstreamPorts, settings.PortOf(seed))
	}
	w.Requests, w.Limits = map[string]string{"cpu": "50m", "memory": "64Mi"}, map[string]string{"memory": "256Mi"}
	if config.Peers.Role == replicate.RoleClient {
		w.Requests = map[string]string{"cpu": "20m", "memory": "48Mi"}
		w.Limits["memory"] = "128Mi"
	}
	for flag, amounts := range map[string]map[string]string{"requests": w.Requests, "limits": w.Limits} {
		for pair := range strings.FieldsSeq(strings.ReplaceAll(c.String(flag), ",", " ")) {
			m := resource.FindStringSubmatch(pair)
			if m == nil {
				return fmt.Errorf("--%s %s: expected resources and quantities, as in cpu=500m,memory=256Mi", flag, pair)
			}
			amounts[m[1]] = m[2]
		}
	}
	switch {
	case !workloadName.MatchString(w.Name + w.Shared):
		return fmt.Errorf("the workload's name %q or --share-sidecars %q is not a Kubernetes name", w.Name, w.Shared)
	case !slices.Contains([]string{"", "none", "ingress", "egress", "both"}, deny):
		return fmt.Errorf("--default-deny %s: expected none, ingress, egress or both", deny)
	case w.AwaitsJoin && w.Ordered:
		return fmt.Errorf("with --consumer-readiness, the first pod of %s would wait for %d sidecars, and the others for "+
			"that pod: set podManagementPolicy: Parallel, or remove --bootstrap-expect", w, w.Expect)
	case !w.AddsObjects() && (w.Policy || c.Bool("network-policy") || c.Bool("disruption-budget")):
		return fmt.Errorf("a patch cannot hold a NetworkPolicy or a PodDisruptionBudget: add --full")
	}
	return w.checkComponent()
}

// AddsObjects reports whether the output can hold more than the workload.
func (w *workload) AddsObjects() bool { return w.Full || w.Component }

// configure sets the sidecar's arguments from the user's settings and the needs of this kind of workload.
func (w *workload) configure(config *settings.Config) error {
	values := map[string]string{"http": ":19090"}
	for name, o := range config.Origins {
		if config.IsSet(name) && !slices.Contains(podManagedSettings, name) && !strings.HasPrefix(name, "join-token") {
			values[name] = o.Value
		}
	}
	if err := w.addPortSettings(config, values); err != nil {
		return err
	}
	if values["cluster"] == "" {
		values["cluster"] = w.Shared
		source := settings.MapSource(map[string]string{"cluster": w.Shared})
		if _, err := settings.Load("run", []settings.Source{source}); err != nil {
			return fmt.Errorf("the name of the %s cannot be the cluster name; correct it or set %w", w.Kind, err)
		}
	}
	if w.Login.File != "" {
		values["upstream-config"] = w.MountPath("kafka") + "/client.properties"
	}
	if w.StoresData {
		values["data-dir"] = w.MountPath("data")
	}
	for _, addr := range config.Peers.Join {
		if host, _, _ := net.SplitHostPort(addr); settings.IsLoopback(host) {
			return fmt.Errorf("--join %s (%s) is a loopback address, which in a pod is the pod itself: "+
				"remove it, and the pods will find each other through a Service", addr, config.Origins["join"].From)
		}
	}
	joins := len(config.Peers.Join) > 0 // the peers are outside this workload
	w.Peers, w.Selector = w.Peers || joins || w.podsOverlap(), w.selector()
	w.Service = w.Peers && w.StoresData && !joins
	if w.Service {
		// The shared Service may not select this workload's pods, which then find each other through their own.
		suffix := "-sidecars" + values["gossip"]
		values["join"] = strings.Join(slices.Compact([]string{w.Shared + suffix, w.Name + suffix}), ",")
		switch {
		case config.Peers.Arbiter || w.Expect > 0:
		case !config.Mirror.Modes.Any():
			return fmt.Errorf("with --upstream-offsets off, the upstream cluster cannot elect a sidecar " +
				"to bootstrap: set --bootstrap-expect to the number of sidecars that start together " +
				"(3, or the number of pods if lower)")
		default:
			values["bootstrap-arbiter"] = "upstream"
			if !config.IsSet("auto-recover") {
				values["auto-recover"] = "true"
			}
		}
	}
	if err := w.loadAsInPod(values); err != nil {
		return err
	}

	// Kubernetes expands these values when it starts the sidecar.
	values["upstream"] = w.upstreamArgument()
	if w.Component {
		w.useFinalNames(values, config.IsSet("cluster"))
	}
	w.setArguments(values)
	return nil
}

// setArguments sets the sidecar's command line from the values of its settings.
func (w *workload) setArguments(values map[string]string) {
	w.Args = []string{"run"}
	for i := range settings.All {
		if value, ok := values[settings.All[i].Name]; ok && settings.All[i].IsBool && value == "true" {
			w.Args = append(w.Args, "--"+settings.All[i].Name)
		} else if ok {
			w.Args = append(w.Args, "--"+settings.All[i].Name+"="+value)
		}
	}
}

// jobField returns a field of a Job's spec, or of the Job template in a CronJob.
func (w *workload) jobField(name string) string {
	path := w.podPath()
	return text(w.object, append(path[:len(path)-1], name)...)
}

// parallel reports whether the workload itself starts several pods, as all do but a Job without parallelism. Even a
// single replica overlaps with its successor during a rollout.
func (w *workload) parallel() bool {
	return !strings.HasSuffix(w.Kind, "Job") || cmp.Or(w.jobField("parallelism"), "1") != "1"
}

// podsOverlap reports whether more than one pod can run at a time.
func (w *workload) podsOverlap() bool {
	replacesTerminatingPods := w.jobField("podReplacementPolicy") == "TerminatingOrFailed"
	runsConcurrentJobs := w.Kind == "CronJob" && text(w.object, "spec", "concurrencyPolicy") != "Forbid"
	return w.parallel() || replacesTerminatingPods || runsConcurrentJobs
}

// selector returns labels that select the workload's pods. It prefers the workload's own, because pods from before a
// rollout may lack clusterLabel. A component cannot use them, because they may differ by overlay.
func (w *workload) selector() (labels map[string]string) {
	for _, path := range [][]string{{"spec", "selector", "matchLabels"}, w.podPath("metadata", "labels")} {
		if node := nodeAt(w.object, path...); node != nil && w.parallel() && !w.Component {
			_ = node.Decode(&labels) // kubectl will report invalid labels
		}
		if delete(labels, clusterLabel); len(labels) > 0 {
			return labels
		}
	}
	return map[string]string{clusterLabel: w.Shared}
}

// firstOpenShiftUser is the lowest user id that OpenShift allocates to a namespace.
const firstOpenShiftUser = 1_000_000_000

// OverridesUser reports whether the sidecar must name its image's user because the pod names another, which may be root
// or unable to read existing data. OpenShift would reject the image's user.
func (w *workload) OverridesUser() bool {
	user, err := strconv.Atoi(text(w.spec(), "securityContext", "runAsUser"))
	return err == nil && user < firstOpenShiftUser
}

// OtherPorts returns the ranges of all ports except the peer ports.
func (w *workload) OtherPorts() [][2]int {
	low, high := min(w.Ports["gossip"], w.Ports["peer"]), max(w.Ports["gossip"], w.Ports["peer"])
	all := [][2]int{{1, low - 1}, {low + 1, high - 1}, {high + 1, 65535}}
	return slices.DeleteFunc(all, func(r [2]int) bool { return r[0] > r[1] })
}

// loadAsInPod loads settings as the sidecar will, and records what it needs from Kafka. It returns the error that the
// sidecar would fail with.
func (w *workload) loadAsInPod(values map[string]string) error {
	inPod := maps.Clone(values)
	inPod["gossip"], inPod["peer"] = "192.0.2.1:7946", "192.0.2.1:7947" // any non-loopback address
	inPod["upstream"] = cmp.Or(values["upstream"], "placeholder:9092")
	inPod["join-token"] = "placeholder"
	if values["upstream-config"] != "" {
		delete(inPod, "upstream-config") // the path exists only in the pod; the local file has been validated
		delete(inPod, "client-acls")     // it needs the login from that file
	}
	config, err := settings.Load("run", []settings.Source{settings.MapSource(inPod)})
	if err != nil {
		return err
	}

	w.InternalName = settings.InternalGroupPrefix + config.Cluster
	w.HoldsLease = w.StoresData && config.Mirror.Modes.Any()
	w.Elects = config.Peers.Arbiter || config.Peers.AutoRecover
	w.requiresImport = w.HoldsLease
	return config.Validate(true)
}

// patch returns the strategic merge patch that adds the sidecar.
func (w *workload) patch() *yaml.Node {
	pod := w.parse("pod")
	w.Login.addTo(items(pod, "spec", "initContainers")[0])
	body := mapping("template", pod)
	if !w.Peers { // a replacement must not start while its predecessor is still reading
		body.Content = append(body.Content, textNode("podReplacementPolicy"), textNode("Failed"))
	}
	return w.wrapPatch(body)
}

// wrapPatch returns a patch for the workload, given one for the mapping that holds its pod template.
func (w *workload) wrapPatch(body *yaml.Node) *yaml.Node {
	path := w.podPath()
	for _, key := range slices.Backward(path[:len(path)-1]) {
		body = mapping(key, body)
	}
	body.Content = append(w.parse("header").Content, body.Content...)
	return body
}
