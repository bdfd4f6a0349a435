package manifest

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"os"
	"regexp"
	"slices"
	"strings"

	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/exit"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/settings"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/subcommand"
	"github.com/offset-sidecar/offset-sidecar/replicate"
	"github.com/urfave/cli/v2"
	"gopkg.in/yaml.v3"
)

// workloadKinds describes the supported kinds of workload.
var workloadKinds = map[string]struct {
	pods     []string // path to the pod template
	revision string   // label that holds a pod's revision, if any
}{
	"Deployment":  {[]string{"spec", "template"}, "pod-template-hash"},
	"StatefulSet": {[]string{"spec", "template"}, "controller-revision-hash"},
	"DaemonSet":   {[]string{"spec", "template"}, "controller-revision-hash"},
	"Job":         {[]string{"spec", "template"}, ""},
	"CronJob":     {[]string{"spec", "jobTemplate", "spec", "template"}, ""},
}

// localImage is the result of 'docker build -t offset-sidecar .'. It is not published to a registry.
const localImage = "offset-sidecar"

// podManagedSettings depend on the pod, so 'manifest' does not offer them as flags.
var podManagedSettings = []string{
	"data-dir", "gossip", "peer", "advertise", "zone", "machine", "revision", "http", "admin",
	"peer-cert", "peer-key", "peer-ca", "gossip-key-file",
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
		&cli.BoolFlag{
			Name: "full",
			Usage: "print all of FILE with the sidecar added, plus the Service for peer discovery, " +
				"for 'kubectl apply -f -'",
		},
		&cli.BoolFlag{
			Name: "rewire",
			Usage: "replace broker addresses in the application's environment and arguments with the sidecar's; " +
				"by default they are only listed",
		},
		&cli.StringSliceFlag{
			Name:  "name",
			Usage: "select the workload in FILE with this `NAME` or KIND/NAME; may be repeated",
		},
		&cli.StringFlag{Name: "image", Value: localImage, Usage: "container `IMAGE` of the sidecar"},
	}
	return p.NewCommand("manifest [FILE|-]",
		"print a patch that adds the sidecar to a Kubernetes Deployment, StatefulSet, DaemonSet, Job or CronJob",
		manifest, own, subcommand.Flags("run", offered...))
}

// manifest implements 'manifest'.
func manifest(c *subcommand.Invocation) error {
	file, err := readManifest(c)
	if err != nil {
		return exit.UsageError(err)
	}
	all, err := findWorkloads(file.documents, c.StringSlice("name"))
	if err != nil {
		return exit.UsageError(err)
	}
	config, err := c.Config("run")
	if err != nil {
		return err
	}
	if config.IsSet("cluster") && len(all) > 1 && len(config.Peers.Join) == 0 {
		return exit.UsageError(fmt.Errorf("--cluster %s names one application's sidecars, but there are %d workloads: "+
			"select one with --name, or remove --cluster to name each cluster after its workload",
			config.Cluster, len(all)))
	}
	full, rewire := c.Bool("full"), c.Bool("rewire")
	var patches []*yaml.Node
	var notes strings.Builder
	for _, w := range all {
		w.Image = c.String("image")
		if err := w.configure(config); err != nil {
			return exit.UsageError(err)
		}
		found, wired := w.findBrokerRefs(&wiring{slices.Clone(config.Upstream.Seeds), w.ClientAddr}, file.documents)
		patch := w.patch()
		if full {
			merge(w.object, patch)
			file.add(w.supportingObjects())
		}
		if rewire {
			w.rewire(found, nodeAt(patch, w.podPath("spec")...))
		}
		patches = append(patches, patch)
		if len(all) > 1 {
			fmt.Fprintf(&notes, "\n%s %s\n", w.Kind, w.Name)
		}
		notes.WriteString(w.instructions(full) + w.wiringReport(found, wired, rewire))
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
	documents []*yaml.Node // one object per document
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
		switch object := document.Content[0]; {
		case object.Kind == yaml.MappingNode:
			if object.Style&yaml.FlowStyle != 0 { // JSON
				clearStyle(object)
			}
			if text(object, "kind") != "List" {
				file.documents = append(file.documents, document)
			}
			for _, item := range items(object, "items") { // each becomes a document
				itemDocument := &yaml.Node{Kind: yaml.DocumentNode, Content: []*yaml.Node{item}}
				file.documents = append(file.documents, itemDocument)
			}
		case object.Tag != "!!null": // null is an empty document
			return nil, fmt.Errorf("%s: line %d is not a Kubernetes object", name, object.Line)
		}
	}
}

// add appends objects to the file, replacing any of the same kind and name.
func (f *manifestFile) add(all []*yaml.Node) {
	for _, added := range all {
		o := added.Content[0]
		f.documents = append(slices.DeleteFunc(f.documents, func(d *yaml.Node) bool {
			return text(d.Content[0], "kind") == text(o, "kind") &&
				text(d.Content[0], "metadata", "name") == text(o, "metadata", "name")
		}), added)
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

// workload is an object that gets a sidecar, with the values for the templates in template.go.
type workload struct {
	APIVersion, Kind, Name, Namespace string

	Image            string
	Args             []string
	Env              []string          // environment entries, as YAML
	StoresData       bool              // whether the sidecar has a data directory
	Revision         string            // label that holds the pod's revision
	PeerResourceName string            // name of the shared Service and Secret; "" for a single sidecar
	Labels           map[string]string // selector of the Service
	Token            string            // join token for the Secret; "" if the user creates the Secret
	LoginSecret      string            // name of the Secret with the --upstream-config file, if any
	ClientAddr       string            // address that the application connects to
	Ports            map[string]int    // the sidecar's ports, by flag name

	object          *yaml.Node
	loginFile       string   // local path of the --upstream-config file
	loginExtraFiles []string // files that it refers to
}

const loginMountPath = "/kafka" // where LoginSecret is mounted

// findWorkloads returns the workloads with the given names, or all of them if names is empty.
func findWorkloads(documents []*yaml.Node, names []string) (found []*workload, err error) {
	var others, all []string
	for _, d := range documents {
		o := d.Content[0]
		w := &workload{
			APIVersion: text(o, "apiVersion"),
			Kind:       text(o, "kind"),
			Name:       text(o, "metadata", "name"),
			Namespace:  text(o, "metadata", "namespace"),
			object:     o,
		}
		kind, known := workloadKinds[w.Kind]
		switch {
		case !known && w.Kind == "" && nodeAt(o, "services") != nil:
			return nil, fmt.Errorf("this is a Docker Compose file, not a Kubernetes manifest: " +
				"see examples/docker-compose for one with sidecars")
		case !known:
			others = append(others, cmp.Or(w.Kind, "an object without a kind"))
			continue
		case w.Name == "" || w.spec() == nil:
			return nil, fmt.Errorf("the %s at line %d has no name or no pod template", w.Kind, o.Line)
		}
		w.Revision = kind.revision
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

// podPath returns the path of the pod template, followed by path.
func (w *workload) podPath(path ...string) []string {
	return slices.Concat(workloadKinds[w.Kind].pods, path)
}

// spec returns the pod spec.
func (w *workload) spec() *yaml.Node { return nodeAt(w.object, w.podPath("spec")...) }

// configure sets the sidecar's arguments from the user's settings and the needs of this kind of workload.
func (w *workload) configure(config *settings.Config) error {
	values := map[string]string{"http": ":19090"}
	for name, o := range config.Origins {
		if config.IsSet(name) && !slices.Contains(podManagedSettings, name) && !strings.HasPrefix(name, "join-token") {
			values[name] = o.Value
		}
	}
	if err := w.choosePorts(config, values); err != nil {
		return err
	}
	if values["cluster"] == "" {
		values["cluster"] = w.Name
		source := settings.MapSource(map[string]string{"cluster": w.Name})
		if _, err := settings.Load("run", []settings.Source{source}); err != nil {
			return fmt.Errorf("the name of the %s cannot be the cluster name; correct it or set %w", w.Kind, err)
		}
	}
	if file := values["upstream-config"]; file != "" {
		w.LoginSecret, w.loginFile, w.loginExtraFiles = w.Name+"-kafka", file, config.Upstream.Security.Files()
		values["upstream-config"] = loginMountPath + "/client.properties"
	}
	if w.StoresData = config.Peers.Role != replicate.RoleClient; w.StoresData {
		values["data-dir"] = "/data"
	}
	joins := len(config.Peers.Join) > 0 // the peers are outside this workload
	for _, addr := range config.Peers.Join {
		if host, _, _ := net.SplitHostPort(addr); settings.IsLoopback(host) {
			return fmt.Errorf("--join %s (%s) is a loopback address, which in a pod is the pod itself: "+
				"remove it, and the pods will find each other through a Service", addr, config.Origins["join"].From)
		}
	}
	if joins || w.mayHaveMultiplePods() {
		w.PeerResourceName, w.Token = w.Name+"-sidecars", config.Peers.Token
	}
	if w.PeerResourceName != "" && w.StoresData && !joins {
		if w.Labels = w.podLabels(); len(w.Labels) == 0 {
			return fmt.Errorf("the pods of %s %s have no labels, which their sidecars need to find each other: "+
				"add labels to the pod template", w.Kind, w.Name)
		}
		values["join"] = w.PeerResourceName
		if port := values["gossip"]; port != "" {
			values["join"] += port
		}
		switch {
		case config.Peers.Arbiter || config.Peers.BootstrapExpect > 0:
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
	w.Args = []string{"run"}
	for i := range settings.All {
		if value, ok := values[settings.All[i].Name]; ok && settings.All[i].IsBool && value == "true" {
			w.Args = append(w.Args, "--"+settings.All[i].Name)
		} else if ok {
			w.Args = append(w.Args, "--"+settings.All[i].Name+"="+value)
		}
	}
	return validateInPod(values)
}

// mayHaveMultiplePods reports whether more than one pod can run at a time. Even a single replica overlaps with its
// successor during a rollout.
func (w *workload) mayHaveMultiplePods() bool {
	job := w.podPath()
	parallel := text(w.object, append(job[:len(job)-1], "parallelism")...)
	return !strings.HasSuffix(w.Kind, "Job") || parallel != "" && parallel != "1"
}

// podLabels returns the workload's selector labels, or else all labels of its pod template.
func (w *workload) podLabels() (labels map[string]string) {
	for _, path := range [][]string{{"spec", "selector", "matchLabels"}, w.podPath("metadata", "labels")} {
		if node := nodeAt(w.object, path...); node != nil && len(labels) == 0 {
			_ = node.Decode(&labels) // kubectl will report invalid labels
		}
	}
	return labels
}

// validateInPod returns the error that a sidecar with these settings would fail with in a pod.
func validateInPod(values map[string]string) error {
	inPod := maps.Clone(values)
	inPod["gossip"], inPod["peer"] = "192.0.2.1:7946", "192.0.2.1:7947" // any non-loopback address
	inPod["join-token"] = "placeholder"
	delete(inPod, "upstream-config") // the path exists only in the pod; the local file has been validated
	config, err := settings.Load("run", []settings.Source{settings.MapSource(inPod)})
	if err != nil {
		return err
	}
	return config.Validate(true)
}

// instructions returns the user's next steps. They go to stderr, because stdout is piped to a file or to kubectl.
func (w *workload) instructions(full bool) string {
	namespace, text := "", ""
	if w.Namespace != "" {
		namespace = " -n " + w.Namespace
	}
	if w.PeerResourceName != "" && w.Token == "" {
		text = fmt.Sprintf("Create the sidecars' join token, unless it already exists:\n"+
			"  kubectl create secret generic %s%s --from-literal=join-token=\"$(openssl rand -hex 32)\"\n",
			w.PeerResourceName, namespace)
	}
	if w.LoginSecret != "" {
		text += fmt.Sprintf("Create a Secret with the --upstream-config file and the files it refers to "+
			"(refer to them by file name, without a directory):\n"+
			"  kubectl create secret generic %s%s --from-file=client.properties=%s",
			w.LoginSecret, namespace, w.loginFile)
		for _, file := range w.loginExtraFiles {
			text += " --from-file=" + file
		}
		text += "\n"
	}
	if w.Image == localImage {
		text += "The image " + localImage + " is not published: " +
			"build and push it, then pass --image REGISTRY/offset-sidecar:TAG.\n"
	}
	switch {
	case full:
	case w.Kind == "Job":
		text += "An existing Job cannot be patched: use --full and pipe the output to 'kubectl create -f -'.\n"
	case w.Labels != nil:
		text += fmt.Sprintf("The sidecars find each other through the Service %s, which --full also prints.\n",
			w.PeerResourceName)
		fallthrough
	default:
		text += fmt.Sprintf("Save the patch to a file and apply it:\n  kubectl patch %s %s%s --patch-file FILE\n",
			strings.ToLower(w.Kind), w.Name, namespace)
	}
	return text
}

// wiringReport describes whether the application connects to the sidecar, and what must change if not.
func (w *workload) wiringReport(found []brokerRef, wired, rewire bool) string {
	var changes, manual strings.Builder
	tls := false
	for _, m := range found {
		newValue := m.newValue
		if strings.Contains(newValue, w.ClientAddr) { // omit the rest of the value
			newValue = w.ClientAddr
		}
		if newValue == "" {
			manual.WriteString("  " + m.String() + "\n")
		} else {
			changes.WriteString("  " + m.String() + " → " + newValue + "\n")
		}
		tls = tls || strings.HasSuffix(newValue, plaintextProtocol)
	}
	text := ""
	switch {
	case changes.Len() > 0 && rewire:
		text = "Changed the application to connect to the sidecar at " + w.ClientAddr + ":\n" + changes.String()
	case changes.Len() > 0:
		text = "The application still connects directly to Kafka. Use --rewire to make these changes:\n" +
			changes.String()
	case wired:
		text = "The application already connects to the sidecar.\n"
	case manual.Len() == 0:
		text = "No broker address found in the workload. Configure the application to connect to " +
			w.ClientAddr + ".\n"
	}
	if tls && w.LoginSecret == "" {
		text += "The application uses TLS to reach Kafka, so the sidecar needs it too: " +
			"pass the application's TLS and login settings with --upstream-config FILE.\n"
	}
	return text + textIf(manual.Len() > 0,
		"If the application reads these addresses, change them to "+w.ClientAddr+" manually:\n"+manual.String())
}

// supportingObjects returns the Service and the Secret that the workload needs, if any.
func (w *workload) supportingObjects() (all []*yaml.Node) {
	if w.Labels != nil {
		all = append(all, mustParse(w.service()))
	}
	if w.Token != "" {
		all = append(all, mustParse(w.secret()))
	}
	return all
}

// inlineYAML returns value as a single-line YAML scalar, quoted if necessary.
func inlineYAML(value string) string {
	plain, _ := yaml.Marshal(value) // cannot fail for a string
	if line := strings.TrimSuffix(string(plain), "\n"); !strings.Contains(line, "\n") {
		return line
	}
	quoted, _ := json.Marshal(value)
	return string(quoted)
}

// patch returns the strategic merge patch that adds the sidecar.
func (w *workload) patch() *yaml.Node {
	head, spec := mustParse(w.patchHeader()), mustParse(w.podSpecPatch()).Content[0]
	for _, key := range slices.Backward(w.podPath("spec")) {
		spec = &yaml.Node{Kind: yaml.MappingNode, Content: []*yaml.Node{{Kind: yaml.ScalarNode, Value: key}, spec}}
	}
	head.Content[0].Content = append(head.Content[0].Content, spec.Content...)
	return head.Content[0]
}
