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
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/verb"
	"github.com/offset-sidecar/offset-sidecar/replicate"
	"github.com/urfave/cli/v2"
	"gopkg.in/yaml.v3"
)

// workloads are the kinds of objects that have pods, and what differs between them.
var workloads = map[string]struct {
	pods     []string // where its pods' template is
	revision string   // the label that says of which state of the workload a pod is; "": there is none
}{
	"Deployment":  {[]string{"spec", "template"}, "pod-template-hash"},
	"StatefulSet": {[]string{"spec", "template"}, "controller-revision-hash"},
	"DaemonSet":   {[]string{"spec", "template"}, "controller-revision-hash"},
	"Job":         {[]string{"spec", "template"}, ""},
	"CronJob":     {[]string{"spec", "jobTemplate", "spec", "template"}, ""},
}

// localImage is what 'docker build -t offset-sidecar .' makes. No registry has it.
const localImage = "offset-sidecar"

// byPod are the settings that a pod decides, and so are not for the user of manifest.
var byPod = []string{"data-dir", "gossip", "peer", "advertise", "zone", "machine", "revision", "http", "admin",
	"peer-cert", "peer-key", "peer-ca", "gossip-key-file"}

// Command is 'manifest', which has the settings of 'run' but for those that a pod decides.
func Command(p *verb.Program) *cli.Command {
	var offered []string
	for i := range settings.All {
		if s := &settings.All[i]; s.In("run") && !slices.Contains(byPod, s.Name) {
			offered = append(offered, s.Name)
		}
	}
	own := []cli.Flag{
		&cli.BoolFlag{Name: "full", Usage: "print all of FILE with the sidecar added, plus the Service for peer discovery, for 'kubectl apply -f -'"},
		&cli.BoolFlag{Name: "rewire", Usage: "replace broker addresses in the application's environment and arguments with the sidecar's; by default they are only listed"},
		&cli.StringSliceFlag{Name: "name", Usage: "select the workload in FILE with this `NAME` or KIND/NAME; may be repeated"},
		&cli.StringFlag{Name: "image", Value: localImage, Usage: "container `IMAGE` of the sidecar"},
	}
	return p.Verb("manifest [FILE|-]", "print a patch that adds the sidecar to a Kubernetes Deployment, StatefulSet, DaemonSet, Job or CronJob",
		manifest, own, verb.Flags("run", offered...))
}

// manifest is the verb.
func manifest(c *verb.Line) error {
	file, err := readManifest(c)
	if err != nil {
		return exit.Misuse(err)
	}
	all, err := findWorkloads(file.documents, c.StringSlice("name"))
	if err != nil {
		return exit.Misuse(err)
	}
	config, err := c.Config("run")
	if err != nil {
		return err
	}
	if config.Given("cluster") && len(all) > 1 && len(config.Peers.Join) == 0 {
		return exit.Misuse(fmt.Errorf("--cluster %s is the name of one application's sidecars, and these are %d workloads: choose one with --name, or leave --cluster out, and each has a name of its own", config.Cluster, len(all)))
	}
	full, rewire := c.Bool("full"), c.Bool("rewire")
	var patches []*yaml.Node
	var advice strings.Builder
	for _, w := range all {
		w.Image = c.String("image")
		if err := w.configure(config); err != nil {
			return exit.Misuse(err)
		}
		found, wired := w.mentions(&wiring{slices.Clone(config.Upstream.Seeds), w.Clients}, file.documents)
		patch := w.patch()
		if full {
			merge(w.object, patch)
			file.add(w.companions())
		}
		if rewire {
			w.rewire(found, at(patch, w.pods("spec")...))
		}
		patches = append(patches, patch)
		if len(all) > 1 {
			fmt.Fprintf(&advice, "\n%s %s\n", w.Kind, w.Name)
		}
		advice.WriteString(w.advice(full) + w.connects(found, wired, rewire))
	}
	if full {
		patches = file.documents
	} else if len(all) > 1 {
		advice.WriteString("\n'kubectl patch' takes one patch at a time: print each alone with --name, or all that is in the file with --full.\n")
	}
	fmt.Fprint(c.Stderr, strings.TrimPrefix(advice.String(), "\n"))
	return file.write(c.Stdout, patches)
}

// manifestFile is what the user gave.
type manifestFile struct {
	documents []*yaml.Node // an object in each
	crlf      bool         // its lines end as they do in Windows
}

// unrendered is what Helm puts values in place of.
var unrendered = regexp.MustCompile(`\{\{[^}]*(\.(Values|Release|Chart|Capabilities|Template|Files)\b|\b(include|template|tpl) )`)

// readManifest reads the objects in FILE or from stdin, YAML or JSON.
func readManifest(c *verb.Line) (*manifestFile, error) {
	if len(c.Args) > 1 {
		return nil, fmt.Errorf("unexpected argument %q (see '%s --help')", c.Args[1], c.CommandPath())
	}
	if in, ok := c.App.Reader.(*os.File); ok && len(c.Args) == 0 && verb.Terminal(in) {
		return nil, fmt.Errorf("name a FILE with your Deployment, or have it come from a command: 'kubectl get deployment NAME -o yaml | %s …'", c.CommandPath())
	}
	name, content, err := c.ReadFile(append(c.Args, "-")[0])
	if err != nil {
		return nil, err
	}
	if unrendered.Match(content) {
		return nil, fmt.Errorf("%s is a template of Helm: render it first, as in 'helm template CHART | offset-sidecar manifest -'", name)
	}
	if err := settings.CheckYAML(content); err != nil {
		return nil, fmt.Errorf("%s: %w", name, err)
	}
	file := &manifestFile{crlf: bytes.Contains(content, []byte("\r\n"))}
	for d := yaml.NewDecoder(bytes.NewReader(content)); ; {
		document := new(yaml.Node)
		switch err := d.Decode(document); {
		case errors.Is(err, io.EOF) && len(file.documents) == 0:
			return nil, fmt.Errorf("%s is empty: it should have a workload, as 'kubectl get deployment NAME -o yaml' prints it", name)
		case errors.Is(err, io.EOF):
			return file, nil
		case err != nil && bytes.Contains(content, []byte("{{")):
			return nil, fmt.Errorf("%s is no YAML, but perhaps a template: render it first (%s)", name, strings.Join(strings.Fields(err.Error()), " "))
		case err != nil:
			return nil, fmt.Errorf("%s is neither YAML nor JSON: %s", name, strings.Join(strings.Fields(err.Error()), " "))
		}
		switch object := document.Content[0]; {
		case object.Kind == yaml.MappingNode:
			if object.Style&yaml.FlowStyle != 0 { // JSON
				unquote(object)
			}
			if text(object, "kind") != "List" {
				file.documents = append(file.documents, document)
			}
			for _, item := range items(object, "items") { // each becomes a document
				file.documents = append(file.documents, &yaml.Node{Kind: yaml.DocumentNode, Content: []*yaml.Node{item}})
			}
		case object.Tag != "!!null": // else there is nothing between two ---
			return nil, fmt.Errorf("%s: line %d is no object of Kubernetes", name, object.Line)
		}
	}
}

// add puts objects into the file, in place of older ones of their kind and name.
func (f *manifestFile) add(all []*yaml.Node) {
	for _, companion := range all {
		o := companion.Content[0]
		f.documents = append(slices.DeleteFunc(f.documents, func(d *yaml.Node) bool {
			return text(d.Content[0], "kind") == text(o, "kind") && text(d.Content[0], "metadata", "name") == text(o, "metadata", "name")
		}), companion)
	}
}

// write prints objects as the file has them.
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

// workload is the object that gets a sidecar, and what text.go says of the two.
type workload struct {
	APIVersion, Kind, Name, Namespace string

	Image    string
	Args     []string
	Env      []string          // variables, in YAML
	Data     bool              // offsets are kept in the pod
	Revision string            // the pods' label that has it
	Peers    string            // the name of what sidecars share: a Service and a Secret; "": this one is alone
	Labels   map[string]string // by which the Service finds the pods
	Token    string            // for the Secret; "": it exists
	Login    string            // the name of a Secret with the file of --upstream-config; "": there is none
	Clients  string            // where the application connects
	Ports    map[string]int    // of the sidecar, by flag

	object    *yaml.Node
	loginFile string   // on this machine
	loginWith []string // the files that it names
}

const loginAt = "/kafka" // the folder of Login's files in a pod

// findWorkloads finds the objects that have pods: all, or those that are named.
func findWorkloads(documents []*yaml.Node, names []string) (found []*workload, err error) {
	var others, all []string
	for _, d := range documents {
		o := d.Content[0]
		w := &workload{APIVersion: text(o, "apiVersion"), Kind: text(o, "kind"), Name: text(o, "metadata", "name"), Namespace: text(o, "metadata", "namespace"), object: o}
		kind, known := workloads[w.Kind]
		switch {
		case !known && w.Kind == "" && at(o, "services") != nil:
			return nil, fmt.Errorf("this is a file of docker-compose: examples/docker-compose has one with sidecars")
		case !known:
			others = append(others, cmp.Or(w.Kind, "something without a kind"))
			continue
		case w.Name == "" || w.spec() == nil:
			return nil, fmt.Errorf("the %s in line %d lacks a name, or the template of its pods", w.Kind, o.Line)
		}
		w.Revision = kind.revision
		all = append(all, w.Kind+"/"+w.Name)
		if len(names) > 0 && !slices.ContainsFunc(names, w.isCalled) {
			continue
		}
		for _, other := range found {
			if other.Name == w.Name {
				return nil, fmt.Errorf("two workloads are called %s, and the names of what their sidecars share come from that: choose one with --name %s/%s", w.Name, w.Kind, w.Name)
			}
		}
		found = append(found, w)
	}
	if len(all) == 0 {
		return nil, fmt.Errorf("no workload is there, only: %s; a sidecar goes into a %s", strings.Join(others, ", "), strings.Join(slices.Sorted(maps.Keys(workloads)), ", "))
	}
	for _, name := range names {
		if !slices.ContainsFunc(found, func(w *workload) bool { return w.isCalled(name) }) {
			return nil, fmt.Errorf("--name %s is none of the workloads here: %s", name, strings.Join(all, ", "))
		}
	}
	return found, nil
}

func (w *workload) isCalled(name string) bool {
	return name == w.Name || strings.EqualFold(name, w.Kind+"/"+w.Name)
}

// pods is the way to the template of the workload's pods, and from there on.
func (w *workload) pods(path ...string) []string {
	return slices.Concat(workloads[w.Kind].pods, path)
}

// spec is that of its pods.
func (w *workload) spec() *yaml.Node { return at(w.object, w.pods("spec")...) }

// configure chooses the sidecar's arguments: what the user has set, and what a pod of this kind needs besides.
func (w *workload) configure(config *settings.Config) error {
	values := map[string]string{"http": ":19090"}
	for name, o := range config.Origins {
		if o.From != "default" && !slices.Contains(byPod, name) && !strings.HasPrefix(name, "join-token") {
			values[name] = o.Value
		}
	}
	if err := w.choosePorts(config, values); err != nil {
		return err
	}
	if values["cluster"] == "" {
		values["cluster"] = w.Name
		if _, err := settings.Load("run", []settings.Source{settings.AsFlags(map[string]string{"cluster": w.Name})}); err != nil {
			return fmt.Errorf("the name of the %s cannot be the cluster name; correct it or set %w", w.Kind, err)
		}
	}
	if file := values["upstream-config"]; file != "" {
		w.Login, w.loginFile, w.loginWith = w.Name+"-kafka", file, config.Upstream.Security.Files()
		values["upstream-config"] = loginAt + "/client.properties"
	}
	if w.Data = config.Peers.Wish != replicate.WishClient; w.Data {
		values["data-dir"] = "/data"
	}
	joins := len(config.Peers.Join) > 0 // others, elsewhere
	for _, addr := range config.Peers.Join {
		if host, _, _ := net.SplitHostPort(addr); settings.Loopback(host) {
			return fmt.Errorf("--join %s (%s) is this machine, and would be the pod itself: leave it out, and the pods find each other", addr, config.Origins["join"].From)
		}
	}
	if joins || w.several() {
		w.Peers, w.Token = w.Name+"-sidecars", config.Peers.Token
	}
	if w.Peers != "" && w.Data && !joins {
		if w.Labels = w.podLabels(); len(w.Labels) == 0 {
			return fmt.Errorf("the pods of %s %s have no labels, by which their sidecars would find each other: give some to their template", w.Kind, w.Name)
		}
		values["join"] = w.Peers
		if port := values["gossip"]; port != "" {
			values["join"] += port
		}
		switch {
		case config.Peers.Arbiter || config.Peers.BootstrapExpect > 0:
		case !config.Mirror.Modes.Any():
			return fmt.Errorf("with --upstream-offsets off Kafka does not know whether there are other sidecars: say with --bootstrap-expect how many of them begin together (3, or fewer if there are fewer pods)")
		default:
			values["bootstrap-arbiter"], values["auto-recover"] = "upstream", "true"
		}
	}
	w.Args = []string{"run"}
	for i := range settings.All {
		if value, ok := values[settings.All[i].Name]; ok && settings.All[i].Flag && value == "true" {
			w.Args = append(w.Args, "--"+settings.All[i].Name)
		} else if ok {
			w.Args = append(w.Args, "--"+settings.All[i].Name+"="+value)
		}
	}
	return startable(values)
}

// several says whether there may be more than one pod at a time. A rollout makes it two.
func (w *workload) several() bool {
	job := w.pods()
	parallel := text(w.object, append(job[:len(job)-1], "parallelism")...)
	return !strings.HasSuffix(w.Kind, "Job") || parallel != "" && parallel != "1"
}

// podLabels are those by which the workload itself finds its pods, or all that they have.
func (w *workload) podLabels() (labels map[string]string) {
	for _, path := range [][]string{{"spec", "selector", "matchLabels"}, w.pods("metadata", "labels")} {
		if node := at(w.object, path...); node != nil && len(labels) == 0 {
			_ = node.Decode(&labels) // else kubectl will complain
		}
	}
	return labels
}

// startable says why a sidecar would refuse to start in a pod with these settings.
func startable(values map[string]string) error {
	inPod := maps.Clone(values)
	inPod["gossip"], inPod["peer"], inPod["join-token"] = "192.0.2.1:7946", "192.0.2.1:7947", "of the Secret" // any address but loopback
	delete(inPod, "upstream-config")                                                                          // is there alone, and was read here
	config, err := settings.Load("run", []settings.Source{settings.AsFlags(inPod)})
	if err != nil {
		return err
	}
	return config.Validate(true)
}

// advice is what to do with the output: it is told beside it, since that goes into a file or to kubectl.
func (w *workload) advice(full bool) string {
	namespace, text := "", ""
	if w.Namespace != "" {
		namespace = " -n " + w.Namespace
	}
	if w.Peers != "" && w.Token == "" {
		text = fmt.Sprintf("The sidecars share a secret. If there is none yet:\n  kubectl create secret generic %s%s --from-literal=join-token=\"$(openssl rand -hex 32)\"\n", w.Peers, namespace)
	}
	if w.Login != "" {
		text += fmt.Sprintf("The login for your Kafka goes into a secret, with each file that is named in it (there by its name alone):\n"+
			"  kubectl create secret generic %s%s --from-file=client.properties=%s", w.Login, namespace, w.loginFile)
		for _, file := range w.loginWith {
			text += " --from-file=" + file
		}
		text += "\n"
	}
	if w.Image == localImage {
		text += "No registry has the image " + localImage + ": build and push it, and name it with --image REGISTRY/offset-sidecar.\n"
	}
	switch {
	case full:
	case w.Kind == "Job":
		text += "A Job cannot be patched once it exists: --full prints all of it, for 'kubectl create -f -'.\n"
	case w.Labels != nil:
		text += fmt.Sprintf("They find each other by the Service %s, which --full prints, too.\n", w.Peers)
		fallthrough
	default:
		text += fmt.Sprintf("This patch in a file:\n  kubectl patch %s %s%s --patch-file FILE\n", strings.ToLower(w.Kind), w.Name, namespace)
	}
	return text
}

// connects says whether the application uses the sidecar, and what has to change for that.
func (w *workload) connects(found []mention, wired, rewire bool) string {
	var changes, byHand strings.Builder
	tls := false
	for _, m := range found {
		now := m.now
		if strings.Contains(now, w.Clients) { // without what else is there
			now = w.Clients
		}
		if now == "" {
			byHand.WriteString("  " + m.String() + "\n")
		} else {
			changes.WriteString("  " + m.String() + " → " + now + "\n")
		}
		tls = tls || strings.HasSuffix(now, plainText)
	}
	text := ""
	switch {
	case changes.Len() > 0 && rewire:
		text = "The application connects to the sidecar, " + w.Clients + ". Changed for that:\n" + changes.String()
	case changes.Len() > 0:
		text = "The application still connects to your Kafka, past the sidecar. --rewire changes that:\n" + changes.String()
	case wired:
		text = "The application connects to the sidecar already.\n"
	case byHand.Len() == 0:
		text = "Have the application connect to " + w.Clients + ": nothing here says where it connects now.\n"
	}
	if tls && w.Login == "" {
		text += "It speaks TLS to your Kafka. Now the sidecar has to: give it the application's TLS settings and login with --upstream-config FILE.\n"
	}
	return text + where(byHand.Len() > 0, "By hand put "+w.Clients+" here, if the application reads it:\n"+byHand.String())
}

// companions are the objects that go with the workload.
func (w *workload) companions() (all []*yaml.Node) {
	if w.Labels != nil {
		all = append(all, parse(w.service()))
	}
	if w.Token != "" {
		all = append(all, parse(w.secret()))
	}
	return all
}

// inlineYAML writes a text so that it fits into a line, with quotes if it needs them.
func inlineYAML(value string) string {
	plain, _ := yaml.Marshal(value) // a string has no errors
	if line := strings.TrimSuffix(string(plain), "\n"); !strings.Contains(line, "\n") {
		return line
	}
	quoted, _ := json.Marshal(value)
	return string(quoted)
}

// patch is a strategic merge patch of the workload.
func (w *workload) patch() *yaml.Node {
	head, spec := parse(w.head()), parse(w.pod()).Content[0]
	for _, key := range slices.Backward(w.pods("spec")) {
		spec = &yaml.Node{Kind: yaml.MappingNode, Content: []*yaml.Node{{Kind: yaml.ScalarNode, Value: key}, spec}}
	}
	head.Content[0].Content = append(head.Content[0].Content, spec.Content...)
	return head.Content[0]
}
