package manifest

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"slices"
	"strconv"
	"strings"

	"github.com/offset-sidecar/offset-sidecar/internal/input"
	"github.com/offset-sidecar/offset-sidecar/upstream/auth"
	"go.yaml.in/yaml/v3"
)

// platformSecrets is where Kubernetes and the webhooks of cloud providers mount files in every container.
const platformSecrets = "/var/run/secrets"

// login is the --upstream-config file, and what it needs in the pod. Without that flag, it has only the
// variables of --upstream-from.
type login struct {
	auth.Outline
	File       string   // local path
	LocalFiles []string // files that go into the Secret with it

	// The sidecar gets these entries of the application's container.
	env, envFrom, mounts []*yaml.Node
}

// readLogin reads the --upstream-config file, and finds the variables and files that it names.
func (w *workload) readLogin(file string) error {
	content, err := input.Settings.ReadFile(file)
	if err != nil {
		return err
	}
	if bytes.Contains(content, []byte("="+placeholder)) {
		return fmt.Errorf("replace each %s with the application's setting", placeholder)
	}
	outline, err := w.readOutline(file)
	if err != nil {
		return err
	}
	w.Login = login{Outline: *outline, File: file}

	needsPod := false
	for _, name := range outline.Variables {
		_, isInShell := os.LookupEnv(name)
		switch {
		case w.borrowVariable(name):
			needsPod = true
		case isInShell:
			w.warn("the login needs the variable %s, which the application does not define. "+
				"Add it to the sidecar's container.", name)
		default:
			return fmt.Errorf("no container of %s defines the variable %s: "+
				"add it to the application's env, or write its value into the file", w, name)
		}
	}

	var notInPod []auth.File
	for _, needed := range outline.Files {
		if w.borrowMounts(needed) || isWithin(needed.Path, platformSecrets) {
			needsPod = true
		} else {
			notInPod = append(notInPod, needed)
		}
	}
	if needsPod {
		return w.addLocalFiles(notInPod)
	}

	// Everything is on this machine, so the login can be checked as the sidecar will check it.
	config, err := auth.Load(file)
	if errors.Is(err, fs.ErrNotExist) {
		return cmp.Or(w.addLocalFiles(notInPod), err)
	}
	if err != nil {
		return err
	}
	w.Login.LocalFiles = config.Files()
	return nil
}

// strimziClientVariables are those from which Strimzi's handler takes the settings that it requires.
var strimziClientVariables = []string{"OAUTH_TOKEN_ENDPOINT_URI", "OAUTH_CLIENT_ID", "OAUTH_CLIENT_SECRET"}

// readOutline checks a login file against the variables that the input shows. If those are not enough, it assumes that an
// envFrom whose content is unknown has the rest.
func (w *workload) readOutline(file string) (*auth.Outline, error) {
	outline, err := auth.ReadOutline(file, func(name string) (string, bool) {
		return w.valueInPod(name), w.findLentVariable(name) != nil
	})
	if err == nil {
		return outline, nil
	}

	return auth.ReadOutline(file, func(name string) (string, bool) {
		mayBeHidden := slices.Contains(strimziClientVariables, name) && len(hiddenSourcesOf(name, w.variables(w.lenders()[0]))) > 0
		return w.valueInPod(name), w.findLentVariable(name) != nil || mayBeHidden
	})
}

// addLocalFiles adds files to the login's Secret.
func (w *workload) addLocalFiles(files []auth.File) error {
	for _, file := range files {
		_, err := os.Stat(file.Path)
		switch {
		case file.Path == auth.Unknown:
			return fmt.Errorf("%s depends on a value that the input does not show, "+
				"so its volume cannot be found: write the path itself", file.Property)
		case err != nil && file.IsToken:
			w.warn("the login needs %s, which the application does not mount.", file.Path)
		case err != nil:
			return fmt.Errorf("%s: %s is neither on this machine nor in a volume when %s starts: "+
				"copy it next to the properties file, and name it without a directory", file.Property, file.Path, w)
		case !slices.Contains(w.Login.LocalFiles, file.Path):
			w.Login.LocalFiles = append(w.Login.LocalFiles, file.Path)
		}
	}
	return nil
}

// lenders returns the containers whose variables and mounts the sidecar can share, best first: those that connect to
// the upstream cluster, the others, and then the init containers, which may include the sidecar of an earlier run.
func (w *workload) lenders() []*yaml.Node {
	all := items(w.spec(), "containers")
	others := filter(all, func(container *yaml.Node) bool { return !w.connectsUpstream(container) })
	return slices.Concat(filter(all, w.connectsUpstream), others, items(w.spec(), "initContainers"))
}

// connectsUpstream reports whether a container has an address of the upstream cluster or the sidecar.
func (w *workload) connectsUpstream(container *yaml.Node) bool {
	return slices.ContainsFunc(w.mentions, func(m *mention) bool {
		return m.setting.container == container && m.isAddress() && m.reachesUpstream()
	})
}

// findLentVariable returns the definition of a variable that the sidecar should get, or nil.
func (w *workload) findLentVariable(name string) *setting {
	if slices.Contains(w.upstreamFrom, name) {
		return findVariable(w.upstreamEnvironment(), name)
	}
	lenders := w.lenders()

	// After an earlier run, the application's protocol is the one for the sidecar, which alone has the original.
	if protocolName.matches(name) {
		lenders = slices.Insert(lenders, 0, w.earlierSidecar())
	}
	for _, container := range lenders {
		if s := findVariable(w.variables(container), name); s != nil {
			return s
		}
	}
	return nil
}

// valueInPod returns the value that a variable will have in the sidecar, or auth.Unknown. A Secret's value counts as
// unknown, so that no message can reveal it.
func (w *workload) valueInPod(name string) string {
	s := w.findLentVariable(name)
	if s == nil || s.isSecret() || s.value == "" {
		return auth.Unknown
	}
	public := filter(w.variables(s.container), func(other *setting) bool { return !other.isSecret() })
	return variableReference.ReplaceAllString(expandVariables(s.value, public), auth.Unknown)
}

// borrowVariable gives the sidecar the application's definition of a variable, and reports whether there may be one.
func (w *workload) borrowVariable(name string) bool {
	if s := w.findLentVariable(name); s != nil {
		w.borrowDefinition(s.name, w.variables(s.container))
		return true
	}
	return w.borrowDefinition(name, w.variables(w.lenders()[0]))
}

// borrowDefinition copies the entry that defines a variable, after those that it refers to. If none of the variables
// has that name, it copies the entries of envFrom that could have it. It reports whether it found either.
func (w *workload) borrowDefinition(name string, variables []*setting) bool {
	s := findVariable(variables, name)
	if s == nil {
		sources := hiddenSourcesOf(name, variables)
		for _, source := range sources {
			w.Login.envFrom = appendOnce(w.Login.envFrom, source.node)
		}
		return len(sources) > 0
	}

	earlier := variables[:slices.Index(variables, s)]
	for _, reference := range variableReference.FindAllStringSubmatch(text(s.node, "value"), -1) {
		w.borrowDefinition(reference[1], earlier)
	}
	if named(w.Login.env, name) == nil {
		w.Login.env = append(w.Login.env, s.node)
	}
	return true
}

// borrowMounts gives the sidecar the application's mounts that provide a file or directory, and reports whether there
// are any.
func (w *workload) borrowMounts(file auth.File) bool {
	if file.IsRelative {
		return false
	}
	for _, container := range w.lenders() {
		mounts := filter(items(container, "volumeMounts"), func(mount *yaml.Node) bool {
			isOurs := strings.HasPrefix(text(mount, "name"), sidecarContainerName)
			isFilledInTime := file.IsToken || !w.isEmptyAtStart(text(mount, "name"))
			return !isOurs && isFilledInTime && pathsOverlap(file.Path, text(mount, "mountPath"))
		})
		for _, mount := range mounts {
			w.Login.mounts = appendOnce(w.Login.mounts, mount)
			for _, reference := range variableReference.FindAllStringSubmatch(text(mount, "subPathExpr"), -1) {
				w.borrowVariable(reference[1])
			}
		}
		if len(mounts) > 0 {
			return true
		}
	}
	return false
}

// isEmptyAtStart reports whether a volume is an emptyDir that no init container fills. The application cannot fill it
// for the sidecar, because it waits for the sidecar to start.
func (w *workload) isEmptyAtStart(volume string) bool {
	isFilled := slices.ContainsFunc(items(w.spec(), "initContainers"), func(container *yaml.Node) bool {
		return canWrite(container, volume)
	})
	return w.isEmptyDir(volume) && !isFilled
}

// LoginSecret returns the name of the Secret that the user creates for the login.
func (w *workload) LoginSecret() string { return w.Shared + "-sidecars-login" }

// LoginSecrets returns the Secrets that may have the login. A file in a later one wins. Versions up to 0.7.0 asked for
// NAME-kafka. That Secret comes first, because it may be the application's own.
func (w *workload) LoginSecrets() []string { return []string{w.Shared + "-kafka", w.LoginSecret()} }

// MountPath returns where to mount one of the sidecar's own volumes: at /NAME, unless a borrowed mount is there.
func (w *workload) MountPath(name string) string {
	for _, mount := range w.Login.mounts {
		if pathsOverlap("/"+name, text(mount, "mountPath")) {
			return "/offset-sidecar-" + name
		}
	}
	return "/" + name
}

// addTo adds copies of the borrowed entries to the sidecar's container. Call it before rewiring changes the originals.
func (l *login) addTo(sidecar *yaml.Node) {
	add := func(key string, entry *yaml.Node) {
		list := listAt(sidecar, key)
		list.Content = append(list.Content, entry)
	}

	for _, entry := range l.env {
		if named(items(sidecar, "env"), text(entry, "name")) == nil {
			add("env", clone(entry))
		}
	}
	for _, entry := range l.envFrom {
		add("envFrom", clone(entry))
	}
	for _, mount := range l.mounts {
		mount = clone(mount)
		merge(mount, mapping("readOnly", &yaml.Node{Kind: yaml.ScalarNode, Value: "true"}))
		add("volumeMounts", mount)
	}
}

// noteBorrowed adds a note on what the sidecar shares with the application.
func (w *workload) noteBorrowed() {
	var shared []string
	for _, entry := range w.Login.env {
		shared = append(shared, text(entry, "name"))
	}
	if len(w.Login.envFrom) > 0 {
		shared = append(shared, "envFrom")
	}
	for _, mount := range w.Login.mounts {
		shared = append(shared, text(mount, "mountPath"))
		if w.isPrivateVolume(text(mount, "name")) {
			w.warn("the sidecar runs as user 65532, and may be unable to read the volume %s. "+
				"Set the pod's fsGroup, or the volume's defaultMode to 0444.", text(mount, "name"))
		}
	}
	if len(shared) > 0 {
		w.note("For its login, the sidecar shares the application's %s.", strings.Join(shared, ", "))
	}
}

// isPrivateVolume reports whether only the owner of a volume's files can read them.
func (w *workload) isPrivateVolume(name string) bool {
	const readableByOthers = 0o004
	for _, source := range pairs(named(items(w.spec(), "volumes"), name)) {
		mode, err := strconv.ParseInt(text(source, "defaultMode"), 0, 32)
		if err == nil && mode&readableByOthers == 0 {
			return nodeAt(w.spec(), "securityContext", "fsGroup") == nil
		}
	}
	return false
}

// KafkaUser returns the name of the Strimzi user in the input whose Secret the login uses, or "".
func (w *workload) KafkaUser() string {
	var secrets []string
	for _, entry := range w.Login.env {
		secrets = append(secrets, text(entry, "valueFrom", "secretKeyRef", "name"))
	}
	for _, mount := range w.Login.mounts {
		volume := named(items(w.spec(), "volumes"), text(mount, "name"))
		secrets = append(secrets, text(volume, "secret", "secretName"))
	}

	return objectName(cmp.Or(w.findNearby("KafkaUser", byName, secrets...)...))
}

// Principal returns the user who needs the sidecars' ACLs, or a placeholder.
func (w *workload) Principal() string {
	if w.Login.User == "" || w.Login.User == auth.Unknown {
		return "User:USER"
	}
	return "User:" + w.Login.User
}

// isWithin reports whether file is dir or is below it.
func isWithin(file, dir string) bool {
	return strings.HasPrefix(path.Clean(file)+"/", path.Clean(dir)+"/")
}

func pathsOverlap(a, b string) bool { return isWithin(a, b) || isWithin(b, a) }

func appendOnce(nodes []*yaml.Node, node *yaml.Node) []*yaml.Node {
	if slices.Contains(nodes, node) {
		return nodes
	}
	return append(nodes, node)
}
