package settings

import (
	"cmp"
	"fmt"
	"maps"
	"net"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/mirror"
	"github.com/offset-sidecar/offset-sidecar/phrase"
	"github.com/offset-sidecar/offset-sidecar/proxy"
	"github.com/offset-sidecar/offset-sidecar/upstream"
	"gopkg.in/yaml.v3"
)

// Config is everything that can be set, a struct for each room. There are no hidden defaults: each value comes from the
// table in settings.go, the file, the environment or a flag, in rising order.
type Config struct {
	Version  string        // of this program
	Cluster  string        // names this sidecar's data
	DataDir  string        // "" = in memory: in dev, and where others keep the offsets
	MaxDrain time.Duration // how long clients may stay after SIGTERM
	Memory   int64         // that the process may take; 0: as much as it needs. It has no flag: see daemon.BoundMemory

	Log struct {
		Format string // auto, json or text
		Level  string // debug, info, warn or error
	}
	Upstream struct {
		Seeds    []string           // host:port
		Security *upstream.Security // nil: they ask for nothing
	}
	Proxy struct {
		Listen           string
		AdvertiseHost    string // "" = 127.0.0.1
		MaxFrame         int64
		MaxInflight      int
		MaxConnections   int
		UpstreamTimeout  time.Duration
		ConsumerProtocol bool // KIP-848 may be shown
	}
	Coordinator coordinator.Config
	Mirror      mirror.Config
	Lag         coordinator.LagConfig
	Families    []string // of other tools' metrics
	Replicate   struct {
		Fsync       bool
		RaftTimeout time.Duration
	}
	Peers   PeersConfig
	Tracing struct {
		DataRatio   float64
		RecordLinks bool
	}
	Admin struct {
		HTTP        string // "" = off
		Admin       string // "" = off
		StrictReady bool   // all checks of /readyz decide
		Quit        bool   // /quitquitquit does what it says
		Own         string // socket of the container's own that has the health too; "" = none
	}

	Origins map[string]origin // by setting
}

// origin says where a setting's value came from, and the value as it was written there.
type origin struct {
	Value string
	From  string // "--listen", "OFFSET_SIDECAR_LISTEN", "sidecar.yaml" or "default"
}

// Source looks one setting up; ok is false if it has no value for it.
type Source struct {
	From func(s *Setting) string
	Get  func(s *Setting) (value string, ok bool)
}

// Load fills a Config from the sources, the strongest first, and the defaults of the verb.
func Load(verb string, sources []Source) (*Config, error) {
	c := &Config{Origins: map[string]origin{}}
	c.Coordinator.Group = group.DefaultConfig() // and in it what has no flag
	for i := range All {
		s := &All[i]
		if !s.In(verb) {
			continue
		}
		o := origin{s.DefaultFor(verb), "default"}
		for _, src := range sources {
			if v, ok := src.Get(s); ok {
				o = origin{v, src.From(s)}
				break
			}
		}
		err := s.set(c, o.Value)
		if bare := unquoted(o.Value); err != nil && bare != o.Value && s.set(c, bare) == nil {
			o.Value, err = bare, nil
		}
		if err != nil {
			return nil, fmt.Errorf("%s %q: %w", s.named(o), o.Value, err)
		}
		c.Origins[s.Name] = o
	}
	return c, nil
}

// unquoted takes away the quotes that Docker leaves in the values of an env_file. They may belong to a path or a secret, so it is for
// values that cannot be taken as they are.
func unquoted(v string) string {
	if len(v) > 1 && (v[0] == '"' || v[0] == '\'') && v[len(v)-1] == v[0] {
		return v[1 : len(v)-1]
	}
	return v
}

// named gives a setting as the user wrote it, so that an error points at the place to mend.
func (s *Setting) named(o origin) string {
	switch o.From {
	case "--" + s.Name, "default":
		return "--" + s.Name
	case s.Env():
		return "--" + s.Name + " (from the environment, " + s.Env() + ")"
	}
	return "--" + s.Name + " (from " + o.From + ")"
}

// FileSource reads a YAML file whose keys are the flags' names. A key that is no setting is refused.
func FileSource(path, verb string) (Source, error) {
	content, err := os.ReadFile(path)
	if err != nil {
		return Source{}, fmt.Errorf("--config: %w", err)
	}
	if err := CheckYAML(content); err != nil {
		return Source{}, fmt.Errorf("--config %s: %w", path, err)
	}
	var keys map[string]yaml.Node
	if err := yaml.Unmarshal(content, &keys); err != nil {
		return Source{}, fmt.Errorf("--config %s: %s", path, strings.Join(strings.Fields(err.Error()), " ")) // yaml's are of several lines
	}
	values := map[string]string{}
	for key, node := range keys {
		i := slices.IndexFunc(All, func(s Setting) bool { return s.Name == key && s.In(verb) })
		if i < 0 {
			var known []string
			for _, s := range All {
				known = append(known, s.Name)
			}
			return Source{}, fmt.Errorf("--config %s: line %d: unknown key %q%s; the keys are the names of the flags, see 'offset-sidecar config print'",
				path, node.Line, key, phrase.Meant(key, known, "", ""))
		}
		v, err := scalar(&node, All[i].List)
		if err != nil {
			return Source{}, fmt.Errorf("--config %s: line %d: %q: %w", path, node.Line, key, err)
		}
		values[key] = v
	}
	return Source{
		From: func(*Setting) string { return path },
		Get:  func(s *Setting) (string, bool) { v, ok := values[s.Name]; return v, ok },
	}, nil
}

// scalar gives a YAML value as it would be written on the command line.
func scalar(node *yaml.Node, list bool) (string, error) {
	switch {
	case node.Kind == yaml.ScalarNode && node.Tag == "!!null":
		return "", fmt.Errorf("has no value; leave the key out to get the default")
	case node.Kind == yaml.ScalarNode:
		return node.Value, nil
	case node.Kind == yaml.SequenceNode && list:
		var all []string
		for _, item := range node.Content {
			v, err := scalar(item, false)
			if err != nil {
				return "", err
			}
			all = append(all, v)
		}
		return strings.Join(all, ","), nil
	}
	return "", fmt.Errorf("is not a single value")
}

// AsFlags has values as if they were flags of the command line.
func AsFlags(values map[string]string) Source {
	return Source{
		From: func(s *Setting) string { return "--" + s.Name },
		Get:  func(s *Setting) (string, bool) { v, ok := values[s.Name]; return v, ok },
	}
}

// EnvSource reads OFFSET_SIDECAR_* variables.
func EnvSource(lookup func(string) (string, bool)) Source {
	return Source{
		From: func(s *Setting) string { return s.Env() },
		Get:  func(s *Setting) (string, bool) { v, ok := lookup(s.Env()); return v, ok && v != "" },
	}
}

// ofService are the variables that Kubernetes makes for a Service: of one called offset-sidecar they look like ours.
var ofService = regexp.MustCompile(`_(SERVICE_HOST|SERVICE_PORT(_\w+)?|PORT(_\d+_(TCP|UDP)(_(PROTO|PORT|ADDR))?)?)$`)

// UnknownVariables gives those of an environment that look like settings and are none.
func UnknownVariables(environ []string) (names []string) {
	for _, variable := range environ {
		name, _, _ := strings.Cut(variable, "=")
		if strings.HasPrefix(name, "OFFSET_SIDECAR_") && name != "OFFSET_SIDECAR_CONFIG" && !ofService.MatchString(name) &&
			!slices.ContainsFunc(All, func(s Setting) bool { return s.Env() == name }) {
			names = append(names, name)
		}
	}
	return names
}

// Print writes the configuration as YAML that --config would take, with the origin of each value.
func (c *Config) Print(verb string, write func(format string, args ...any)) {
	for i := range All {
		s := &All[i]
		if !s.In(verb) {
			continue
		}
		o := c.Origins[s.Name]
		value := o.Value
		if _, err := strconv.Atoi(value); err != nil && !s.Flag { // numbers, true and false need no quotes
			if quoted, err := yaml.Marshal(value); err == nil {
				value = strings.TrimSpace(string(quoted))
			}
		}
		note, line := "", s.Name+": "+value
		if s.secret && o.Value != "" {
			line, note = "# "+s.Name+":", ": not shown"
		} else if o.Value == "" {
			line = "# " + s.Name + ":"
			meaning := s.Empty[verb]
			if s.Name == "data-dir" {
				meaning = cmp.Or(c.DataDir, "in memory")
			}
			if meaning != "" {
				note = ": " + meaning
			}
		}
		write("%-44s # %s%s\n", line, o.From, note)
	}
}

// Shown gives where each setting comes from, without the secrets.
func (c *Config) Shown() map[string]origin {
	all := maps.Clone(c.Origins)
	for i := range All {
		if o := all[All[i].Name]; All[i].secret && o.Value != "" {
			all[All[i].Name] = origin{redacted, o.From}
		}
	}
	return all
}

// Shapes of names.
var (
	clusterName = regexp.MustCompile(`^[a-zA-Z0-9][a-zA-Z0-9._-]{0,62}$`)
	hostName    = regexp.MustCompile(`^[a-zA-Z0-9_]([a-zA-Z0-9._-]{0,251}[a-zA-Z0-9])?\.?$`)
)

// Validate checks what single values cannot tell. upstreamNeeded is false for a verb that brings its own.
func (c *Config) Validate(upstreamNeeded bool) error {
	if upstreamNeeded && len(c.Upstream.Seeds) == 0 {
		return fmt.Errorf("--upstream is missing: name brokers of your Kafka, as in --upstream kafka:9092 (or set OFFSET_SIDECAR_UPSTREAM, " +
			"or \"upstream\" in the file of --config); without a Kafka at hand, try 'offset-sidecar dev'")
	}
	if _, _, _, err := proxy.ReadListen(c.Proxy.Listen, c.Proxy.AdvertiseHost); err != nil {
		return err
	}
	if host, _, _ := net.SplitHostPort(c.Admin.Admin); c.Admin.Admin != "" && !Loopback(host) {
		return fmt.Errorf("--admin %s: the admin pages are for loopback addresses only (health and metrics may be elsewhere: --http)", c.Admin.Admin)
	}
	if c.Admin.Quit && c.Admin.Admin == "" {
		return fmt.Errorf("--quitquitquit is served at --admin, which is off")
	}
	if err := c.validatePeers(); err != nil {
		return err
	}
	if g := c.Coordinator.Group; g.MinSessionTimeout > g.MaxSessionTimeout {
		return fmt.Errorf("--group-min-session-timeout %v is above --group-max-session-timeout %v", g.MinSessionTimeout, g.MaxSessionTimeout)
	}
	if err := c.validateConsumer(); err != nil {
		return err
	}
	return c.validatePorts()
}

// validatePorts finds two of our own listeners on one port, and an upstream that is one of them.
func (c *Config) validatePorts() error {
	listen := c.Proxy.Listen
	if host, port, _, err := proxy.ReadListen(listen, c.Proxy.AdvertiseHost); err == nil {
		listen = net.JoinHostPort(host, strconv.Itoa(port)) // without a host it is not on all addresses, as the others are
	}
	listeners := []struct{ flag, addr string }{{"--listen", listen}, {"--http", c.Admin.HTTP}, {"--admin", c.Admin.Admin},
		{"--gossip", c.Peers.Gossip}, {"--peer", c.Peers.Peer}}
	for i, a := range listeners {
		for _, b := range listeners[i+1:] {
			if a.addr != "" && b.addr != "" && SameListener(a.addr, b.addr) {
				return fmt.Errorf("%s %s and %s %s are the same port: give one of them another (0 takes any free one)", a.flag, a.addr, b.flag, b.addr)
			}
		}
	}
	for _, seed := range c.Upstream.Seeds {
		if host, _, _ := net.SplitHostPort(seed); !Loopback(host) {
			continue
		}
		if SameListener(seed, listen) {
			return selfLoop(seed, c.Proxy.Listen)
		}
		for _, l := range listeners[1:] {
			if l.addr != "" && SameListener(seed, l.addr) {
				return fmt.Errorf("--upstream %s is this sidecar's own %s: --upstream must name the Kafka brokers (if Kafka is on this machine at that port, move the sidecar with %s)", seed, l.flag, l.flag)
			}
		}
	}
	return nil
}

func selfLoop(seed, listen string) error {
	return fmt.Errorf("--upstream %s leads back to this sidecar, which listens on %s: --upstream must name the Kafka brokers themselves "+
		"(if Kafka is on this machine at that port, move the sidecar with --listen)", seed, listen)
}

// DefaultDataDir is where the data of a cluster is kept when --data-dir is not given. In the image that is one place for all users,
// root among them, but for a container that has a volume where root's data is elsewhere.
func DefaultDataDir(cluster string, lookup func(string) (string, bool), root, hasHostData bool) (string, error) {
	if _, container := lookup(ContainerVariable); root && (!container || hasHostData) {
		return filepath.Join(hostData, cluster), nil
	}
	if dir, ok := lookup("XDG_STATE_HOME"); ok && filepath.IsAbs(dir) { // relative ones are to be ignored, says the XDG specification
		return filepath.Join(dir, "offset-sidecar", cluster), nil
	}
	if home, ok := lookup("HOME"); ok && filepath.IsAbs(home) {
		return filepath.Join(home, ".local", "state", "offset-sidecar", cluster), nil
	}
	return "", fmt.Errorf("--data-dir is missing, and there is no home directory for a default: name a directory that survives restarts")
}

// OwnGroups is how the names of those groups begin that are the sidecars' own marks at the upstream.
const OwnGroups = "__offset_sidecar."

// MinFree are the bytes of the data directory's file system below which nothing is acknowledged, and store.FullAhead above which groups
// are refused what may write.
const MinFree = 64 << 20
