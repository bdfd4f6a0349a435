package manifest

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"regexp"
	"slices"
	"strings"

	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/exit"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/settings"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/subcommand"
	"github.com/urfave/cli/v2"
	"go.yaml.in/yaml/v3"
)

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
			"plus the Service for peer discovery, for 'kubectl apply -f -'"},
		&cli.BoolFlag{Name: "rewire", Usage: "replace broker addresses in the application's environment and " +
			"arguments with the sidecar's; by default they are only listed"},
		&cli.StringSliceFlag{Name: "name",
			Usage: "select the workload in FILE with this `NAME` or KIND/NAME; may be repeated"},
		&cli.StringFlag{Name: "image", Value: "offset-sidecar", Usage: "container `IMAGE` of the sidecar"},
		&cli.StringFlag{Name: "share-sidecars",
			Usage: "use the cluster name, Service and Secrets of the workload `NAME`, as a canary must"},
		&cli.StringFlag{Name: "requests", Usage: "`RESOURCES` that the sidecar requests, as in cpu=50m,memory=64Mi"},
		&cli.StringFlag{Name: "limits", Usage: "limits on the sidecar's `RESOURCES`, as in cpu=1,memory=256Mi"},
		&cli.BoolFlag{Name: "liveness-probe",
			Usage: "add a liveness probe that restarts a stalled consumer, to application containers that have none"},
		&cli.BoolFlag{Name: "spread", Usage: "spread the pods across nodes, unless they have spread constraints"},
		&cli.BoolFlag{Name: "disruption-budget", Usage: "with --full, add a PodDisruptionBudget"},
		&cli.BoolFlag{Name: "network-policy", Usage: "with --full, add a NetworkPolicy for the peer ports"},
		&cli.StringFlag{Name: "default-deny", Usage: "add a NetworkPolicy that opens only what the sidecars need, " +
			"where other policies deny this `TRAFFIC`: ingress, egress or both"},
	}
	return p.NewCommand("manifest [FILE|-]",
		"print a patch that adds the sidecar to a Deployment, StatefulSet, DaemonSet, Job, CronJob or Argo Rollout",
		manifest, own, subcommand.Flags("run", offered...))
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
	all, err := findWorkloads(file.documents, c.StringSlice("name"))
	if err != nil {
		return exit.UsageError(err)
	}
	config, err := c.Config("run")
	if err != nil {
		return err
	}
	if config.IsSet("cluster") && len(all) > 1 && len(config.Peers.Join) == 0 && !c.IsSet("share-sidecars") {
		return exit.UsageError(fmt.Errorf("--cluster %s names one application's sidecars, but there are %d workloads: "+
			"select one with --name, or remove --cluster to name each cluster after its workload",
			config.Cluster, len(all)))
	}
	full, rewire := c.Bool("full"), c.Bool("rewire")
	var patches []*yaml.Node
	var notes strings.Builder
	for _, w := range all {
		if err := cmp.Or(w.readFlags(c, config), w.configure(config)); err != nil {
			return exit.UsageError(err)
		}
		brokers := newWiring(config, w.ClientAddr)
		found, wired := w.findBrokerRefs(brokers, file.documents)
		patch := w.patch()
		if full {
			merge(root(w.object), patch)
		}
		if full && w.Peers {
			file.add(items(w.parse("objects")))
		}
		if rewire {
			w.rewire(found, nodeAt(patch, w.podPath("spec")...))
		}
		patches = append(patches, patch)
		if len(all) > 1 {
			fmt.Fprintf(&notes, "\n%s %s\n", w.Kind, w.Name)
		}
		notes.WriteString(w.render("instructions") + w.wiringReport(found, wired, rewire))
		if c.Bool("liveness-probe") {
			notes.WriteString(w.addProbes(w.consumers(brokers, file.documents)))
		}
		w.patchProbes(nodeAt(patch, w.podPath("spec")...))
	}
	if full {
		patches = file.documents
	} else if len(all) > 1 {
		notes.WriteString("\n'kubectl patch' takes one patch at a time: " +
			"use --name to print one patch, or --full to print the whole file.\n")
	}
	fmt.Fprint(c.Stderr, strings.TrimPrefix(notes.String(), "\n"))
	return file.write(c.Stdout, patches)
}

// manifestFile is the parsed input.
type manifestFile struct {
	documents []*yaml.Node // documents or objects
	crlf      bool         // whether it has Windows line endings
}

// helmTemplate matches unrendered Helm template actions.
var helmTemplate = regexp.MustCompile(
	`\{\{[^}]*(\.(Values|Release|Chart|Capabilities|Template|Files)\b|\b(include|template|tpl) )`)

// readManifest reads YAML or JSON objects from FILE or stdin.
func readManifest(c *subcommand.Invocation) (*manifestFile, error) {
	if len(c.Args) > 1 {
		return nil, fmt.Errorf("unexpected argument %q (see '%s --help')", c.Args[1], c.CommandPath())
	}
	if in, ok := c.App.Reader.(*os.File); ok && len(c.Args) == 0 && subcommand.IsTerminal(in) {
		return nil, fmt.Errorf("missing input: pass a FILE with the workload, or pipe one in: "+
			"'kubectl get deployment NAME -o yaml | %s …'", c.CommandPath())
	}
	name, content, err := c.ReadFile(append(c.Args, "-")[0])
	if err != nil {
		return nil, err
	}
	if helmTemplate.Match(content) {
		return nil, fmt.Errorf("%s is a Helm template: render it first, as in "+
			"'helm template CHART | offset-sidecar manifest -'", name)
	}
	if err := settings.CheckYAML(content); err != nil {
		return nil, fmt.Errorf("%s: %w", name, err)
	}
	file := &manifestFile{crlf: bytes.Contains(content, []byte("\r\n"))}
	var aliases aliasExpander
	for d := yaml.NewDecoder(bytes.NewReader(content)); ; {
		document := new(yaml.Node)
		switch err := d.Decode(document); {
		case errors.Is(err, io.EOF) && len(file.documents) == 0:
			return nil, fmt.Errorf("%s is empty: expected a workload, "+
				"such as the output of 'kubectl get deployment NAME -o yaml'", name)
		case errors.Is(err, io.EOF):
			return file, nil
		case err != nil && bytes.Contains(content, []byte("{{")):
			return nil, fmt.Errorf("%s is not valid YAML; if it is a template, render it first (%s)",
				name, strings.Join(strings.Fields(err.Error()), " "))
		case err != nil:
			return nil, fmt.Errorf("%s is neither YAML nor JSON: %s",
				name, strings.Join(strings.Fields(err.Error()), " "))
		}
		if err := aliases.expand(document); err != nil {
			return nil, fmt.Errorf("%s: %w", name, err)
		}
		switch object := document.Content[0]; {
		case object.Kind == yaml.MappingNode:
			if object.Style&yaml.FlowStyle != 0 { // JSON
				settings.UseBlockStyle(object)
			}
			if text(object, "kind") != "List" {
				file.documents = append(file.documents, document)
			}
			file.documents = append(file.documents, items(object, "items")...) // each becomes a document
		case object.Tag != "!!null": // null is an empty document
			return nil, fmt.Errorf("%s: line %d is not a Kubernetes object", name, object.Line)
		}
	}
}

// add appends objects to the file, replacing any of the same kind and name.
func (f *manifestFile) add(all []*yaml.Node) {
	for _, o := range all {
		f.documents = append(slices.DeleteFunc(f.documents, func(d *yaml.Node) bool {
			return text(d, "kind") == text(o, "kind") && text(d, "metadata", "name") == text(o, "metadata", "name")
		}), o)
	}
}

// write encodes documents with the input's line endings.
func (f *manifestFile) write(w io.Writer, all []*yaml.Node) error {
	var out bytes.Buffer
	encoder := yaml.NewEncoder(&out)
	encoder.SetIndent(2)
	for _, d := range all {
		if err := encoder.Encode(d); err != nil {
			return err
		}
	}
	if err := encoder.Close(); err != nil {
		return err
	}
	content := out.Bytes()
	if f.crlf {
		content = bytes.ReplaceAll(content, []byte("\n"), []byte("\r\n"))
	}
	_, err := w.Write(content)
	return err
}

// findWorkloads returns the workloads with the given names, or all of them if names is empty.
func findWorkloads(documents []*yaml.Node, names []string) (found []*workload, err error) {
	var others, all []string
	for _, o := range documents {
		w := &workload{Kind: text(o, "kind"), Name: text(o, "metadata", "name"), object: o}
		kind, known := workloadKinds[w.Kind]
		switch {
		case !known && w.Kind == "" && nodeAt(o, "services") != nil:
			return nil, fmt.Errorf("this is a Docker Compose file, not a Kubernetes manifest: " +
				"see examples/docker-compose for one with sidecars")
		case workloadRef(o) != "":
			others = append(others, "a Rollout without a pod template")
			continue
		case w.Kind == "Rollout" && !isArgoRollout(o):
			others = append(others, "a Rollout that is not Argo's")
			continue
		case !known:
			others = append(others, cmp.Or(w.Kind, "an object without a kind"))
			continue
		case w.Name == "" || w.spec() == nil:
			return nil, fmt.Errorf("the %s at line %d has no name or no pod template", w.Kind, root(o).Line)
		}
		w.APIVersion, w.Namespace, w.Revision = text(o, "apiVersion"), text(o, "metadata", "namespace"), kind.revision
		if slices.ContainsFunc(documents, func(d *yaml.Node) bool { return w.hasName(workloadRef(d)) }) {
			w.Revision = workloadKinds["Rollout"].revision
		}
		all = append(all, w.Kind+"/"+w.Name)
		if len(names) > 0 && !slices.ContainsFunc(names, w.hasName) {
			continue
		}
		for _, other := range found {
			if other.Name == w.Name {
				return nil, fmt.Errorf("two workloads are named %s, so their Services and Secrets would collide: "+
					"select one with --name %s/%s", w.Name, w.Kind, w.Name)
			}
		}
		found = append(found, w)
	}
	if len(all) == 0 {
		return nil, fmt.Errorf("no workload found, only: %s; the supported kinds are %s",
			strings.Join(others, ", "), strings.Join(slices.Sorted(maps.Keys(workloadKinds)), ", "))
	}
	for _, name := range names {
		if !slices.ContainsFunc(found, func(w *workload) bool { return w.hasName(name) }) {
			return nil, fmt.Errorf("--name %s matches no workload; found: %s", name, strings.Join(all, ", "))
		}
	}
	return found, nil
}

func (w *workload) hasName(name string) bool {
	return name == w.Name || strings.EqualFold(name, w.Kind+"/"+w.Name)
}

func isArgoRollout(o *yaml.Node) bool {
	return text(o, "kind") == "Rollout" && strings.HasPrefix(text(o, "apiVersion"), "argoproj.io/")
}

// workloadRef returns the KIND/NAME from which an Argo Rollout takes its pod template, or "".
func workloadRef(o *yaml.Node) string {
	ref := nodeAt(o, "spec", "workloadRef")
	if !isArgoRollout(o) || text(ref, "name") == "" {
		return ""
	}
	return text(ref, "kind") + "/" + text(ref, "name")
}
