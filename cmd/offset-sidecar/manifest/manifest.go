package manifest

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/subcommand"
	"github.com/offset-sidecar/offset-sidecar/sidecar/exit"
	"github.com/offset-sidecar/offset-sidecar/sidecar/settings"
	"github.com/urfave/cli/v2"
	"go.yaml.in/yaml/v3"
)

// defaultImage is not published, so the notes ask for --image.
const defaultImage = "offset-sidecar"

// workloadKinds describes the supported kinds of workload.
var workloadKinds = map[string]struct {
	pods     []string // path to the pod template
	revision string   // label that holds a pod's revision, if any
}{
	"Deployment":  {[]string{"spec", "template"}, "pod-template-hash"},
	"Rollout":     {[]string{"spec", "template"}, "rollouts-pod-template-hash"},
	"StatefulSet": {[]string{"spec", "template"}, "controller-revision-hash"},
	"DaemonSet":   {[]string{"spec", "template"}, "controller-revision-hash"},
	"Job":         {[]string{"spec", "template"}, ""},
	"CronJob":     {[]string{"spec", "jobTemplate", "spec", "template"}, ""},
}

// podManagedSettings depend on the pod, so 'manifest' does not offer them as flags.
var podManagedSettings = []string{
	"data-dir", "gossip", "peer", "advertise", "zone", "machine", "revision", "http", "admin",
	"listen-cert", "listen-key", "peer-cert", "peer-key", "peer-ca", "gossip-key-file", "namespace", "kubernetes-ca",
}

// Command returns the 'manifest' subcommand. It accepts the settings of 'run' except podManagedSettings.
func Command(p *subcommand.Program) *cli.Command {
	var offered []string
	for i := range settings.All {
		if s := &settings.All[i]; s.AppliesTo("run") && !slices.Contains(podManagedSettings, s.Name) {
			offered = append(offered, s.Name)
		}
	}
	own := []cli.Flag{
		&cli.BoolFlag{Name: "full", Usage: "print all of FILE with the sidecar added, " +
			"plus the Service for peer discovery, for 'kubectl apply'"},
		&cli.StringFlag{Name: "component",
			Usage: "write a Kustomize component with the sidecar and its objects to the folder `DIR`"},
		&cli.StringFlag{Name: "upstream-from",
			Usage: "take the brokers from the application's `VARIABLE` (or two, as in KAFKA_HOST:KAFKA_PORT), " +
				"and so from its ConfigMap or Secret; --upstream then only lists more addresses to rewire"},
		&cli.BoolFlag{Name: "assume-upstream", Usage: "accept that the input does not show whether the application " +
			"uses the sidecar's Kafka cluster, in every environment"},
		&cli.BoolFlag{Name: "fail-on-warning", Usage: "produce no result if there is a warning"},
		&cli.BoolFlag{Name: "rewire", Usage: "replace upstream addresses in the application's environment and " +
			"arguments with the sidecar's; by default they are only listed"},
		&cli.StringSliceFlag{Name: "name",
			Usage: "select the workload in FILE with this `NAME` or KIND/NAME; may be repeated, " +
				"and is required if FILE has a broker"},
		&cli.StringFlag{Name: "image", Value: defaultImage, Usage: "container `IMAGE` of the sidecar"},
		&cli.StringFlag{Name: "share-sidecars",
			Usage: "use the cluster name, Service and Secrets of the workload `NAME`, as a canary must"},
		&cli.StringFlag{Name: "requests", Usage: "`RESOURCES` that the sidecar requests, as in cpu=50m,memory=64Mi"},
		&cli.StringFlag{Name: "limits", Usage: "limits on the sidecar's `RESOURCES`, as in cpu=1,memory=256Mi"},
		&cli.BoolFlag{Name: "liveness-probe",
			Usage: "add a liveness probe that restarts a stalled consumer, to application containers that have none"},
		&cli.BoolFlag{Name: "consumer-readiness", Usage: "keep a new pod unready until a consumer in it has joined " +
			"its group, which stops a broken rollout; not for consumers that use assign()"},
		&cli.BoolFlag{Name: "ipv6-only",
			Usage: "for pods without an IPv4 address: give the application localhost instead of 127.0.0.1"},
		&cli.BoolFlag{Name: "spread", Usage: "spread the pods across nodes, unless they have spread constraints"},
		&cli.BoolFlag{Name: "disruption-budget", Usage: "with --full or --component, add a PodDisruptionBudget"},
		&cli.BoolFlag{Name: "network-policy",
			Usage: "with --full or --component, add a NetworkPolicy for the peer ports, if --default-deny is set too"},
		&cli.StringFlag{Name: "default-deny", Usage: "add a NetworkPolicy for pods whose other policies deny this " +
			"`TRAFFIC`: none, ingress, egress or both; with none and egress, it opens all ports but the peer ports"},
	}
	return p.NewCommand("manifest [FILE|FOLDER|-]...",
		"print a patch that adds the sidecar to a Deployment, StatefulSet, DaemonSet, Job, CronJob or Argo Rollout",
		manifest, own, backfillFlags(), subcommand.Flags("run", offered...))
}

// manifest implements 'manifest'.
func manifest(c *subcommand.Invocation) error {
	file, err := readManifest(c)
	if err != nil {
		return exit.UsageError(err)
	}
	for _, o := range file.documents {
		if ref := workloadRef(o); ref != "" {
			fmt.Fprintf(c.Stderr, "The Rollout %s takes its pods from %s (workloadRef), so the sidecar goes there. "+
				"The input must have both.\n", text(o, "metadata", "name"), ref)
		}
	}

	config, loginFile, err := loadSettings(c)
	if err != nil {
		return exit.UsageError(err)
	}
	if firstBackfillFlag(c) != "" {
		return printBackfill(c, file, config, loginFile)
	}
	workloads, err := chooseWorkloads(c, file, config)
	if err != nil {
		return exit.UsageError(err)
	}

	// Nothing is printed until every workload has passed its checks.
	for _, w := range workloads {
		if err := w.prepare(c, config, loginFile); err != nil {
			return exit.UsageError(err)
		}
	}
	if c.String("component") != "" {
		return writeComponent(c, file, workloads)
	}
	return printYAML(c, file, workloads)
}

// printYAML prints the workloads' patches or, with --full, the whole input.
func printYAML(c *subcommand.Invocation, file *manifestFile, workloads []*workload) error {
	var output []*yaml.Node
	for _, w := range workloads {
		output = append(output, w.addSidecar())
	}

	notes := instructions(workloads)
	if c.Bool("full") {
		file.dropServerFields()
		output = file.documents
	} else if len(workloads) > 1 {
		notes = append(notes, "'kubectl patch' takes one patch at a time: "+
			"use --name to print one patch, or --full to print the whole file.\n")
	}
	if err := printNotes(c, file, workloads, notes); err != nil {
		return err
	}
	return file.write(c.Stdout, output)
}

// loadSettings returns the sidecar's settings. It returns --upstream-config separately and unread, because that file
// may name variables and paths that exist only in the pod.
func loadSettings(c *subcommand.Invocation) (config *settings.Config, loginFile string, err error) {
	const name = "upstream-config"
	sources, err := c.Sources("run")
	if err != nil {
		return nil, "", err
	}

	index := slices.IndexFunc(settings.All, func(s settings.Setting) bool { return s.Name == name })
	for _, source := range sources {
		if value, isSet := source.Get(&settings.All[index]); isSet {
			if strings.Contains(value, "PRIVATE KEY-----") {
				return nil, "", errors.New("--upstream-config takes the path of a file, not its contents")
			}

			// Docker leaves the quotes in the values of an env_file.
			loginFile = strings.Trim(value, `"'`)
			break
		}
	}

	if c.Bool("ipv6-only") {
		sources = append(sources, settings.MapSource(map[string]string{"advertise-clients": "localhost"}))
	}

	withoutLogin := settings.MapSource(map[string]string{name: ""})
	config, err = settings.Load("run", slices.Insert(sources, 0, withoutLogin))
	if err != nil {
		return nil, "", err
	}
	delete(config.Origins, name)
	return config, loginFile, config.ResolvePeers(c.Lookup)
}

// chooseWorkloads returns the workloads that get a sidecar, with their mentions assigned to clusters.
func chooseWorkloads(c *subcommand.Invocation, file *manifestFile, config *settings.Config) ([]*workload, error) {
	all, err := findWorkloads(file)
	if err != nil {
		return nil, err
	}
	upstreamFrom, err := parseUpstreamVariables(c.String("upstream-from"))
	if err != nil {
		return nil, err
	}
	if len(config.Upstream.Seeds) == 0 && upstreamFrom == nil {
		return nil, errors.New("--upstream is missing: pass the brokers, as in --upstream kafka:9092, " +
			"or the application's variable for them, as in --upstream-from KAFKA_BROKERS")
	}
	for _, w := range all {
		w.command = readCommandLine(c)
		w.rewires = c.Bool("rewire")
		w.Upstream = config.Upstream.Seeds
		w.upstreamFrom = upstreamFrom
		w.choosePorts(config)
		w.readApplication()
	}

	selected, err := selectWorkloads(all, c.StringSlice("name"))
	if err != nil {
		return nil, err
	}
	if err := assignClusters(selected); err != nil {
		return nil, err
	}

	bystanders := filter(selected, (*workload).isBystander)
	if !c.IsSet("name") && len(bystanders) > 0 && len(bystanders) < len(selected) {
		fmt.Fprintf(c.Stderr, "These workloads do not seem to use --upstream, and get a sidecar only with --name: %s\n",
			listWorkloads(bystanders))
		selected = slices.DeleteFunc(selected, (*workload).isBystander)
	}

	formOneCluster := len(config.Peers.Join) > 0 || c.IsSet("share-sidecars")
	if config.IsSet("cluster") && len(selected) > 1 && !formOneCluster {
		return nil, fmt.Errorf("--cluster %s names one application's sidecars, but there are %d workloads: "+
			"select one with --name, or remove --cluster to name each cluster after its workload",
			config.Cluster, len(selected))
	}
	return selected, nil
}

// prepare chooses the sidecar's settings and notes their effects. It fails if the result is known not to work.
func (w *workload) prepare(c *subcommand.Invocation, config *settings.Config, loginFile string) error {
	if err := w.readFlags(c, config); err != nil {
		return err
	}
	if loginFile != "" {
		if err := w.readLogin(loginFile); err != nil {
			return fmt.Errorf("--upstream-config %s: %w", loginFile, err)
		}
		w.noteBorrowed()
	}
	if err := w.borrowUpstream(); err != nil {
		return err
	}
	if err := w.checkStorage(config.Peers.Join); err != nil {
		return err
	}
	if err := w.configure(config); err != nil {
		return err
	}

	if err := w.checkUpstream(); err != nil {
		return err
	}
	if err := w.checkLoginStaysInPod(config.ListensBeyondLoopback(), config.IsSet("client-acls")); err != nil {
		return err
	}
	if err := w.checkNetworkPolicies(c.Bool("network-policy")); err != nil {
		return err
	}
	if w.rewires {
		if err := w.checkRewiring(); err != nil {
			return err
		}
	}
	if err := w.checkPodResources(); err != nil {
		return err
	}
	if err := w.keepKEDAOnKafka(); err != nil {
		return err
	}

	w.noteWiring()
	w.noteFixedValues()
	w.noteSecurity()
	w.noteNeighbours()
	return w.checkGuesses(c.Bool("assume-upstream"))
}

// addSidecar returns the workload's patch. With --full, it also makes those changes in the input.
func (w *workload) addSidecar() *yaml.Node {
	patch := w.patch()
	if w.Full {
		early := w.earlyContainers()
		merge(root(w.object), clone(patch))
		moveSidecar(w.spec(), len(early))
	}
	if w.Full && w.Peers {
		w.input.add(items(w.parse("objects")), w.object)
	}

	w.putEarlyContainersFirst(patch)
	spec := nodeAt(patch, w.podPath("spec")...)
	if w.rewires {
		w.rewire(spec)
	}
	if w.addsProbe {
		w.note("%s", w.addProbes(w.consumers()))
	}
	w.patchProbes(spec)
	return patch
}
