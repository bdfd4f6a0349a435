package settings

import (
	"cmp"
	"fmt"
	"maps"
	"net"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator"
	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/lag"
	"github.com/offset-sidecar/offset-sidecar/coordinator/lookup"
	"github.com/offset-sidecar/offset-sidecar/coordinator/ownership/mirror"
	"github.com/offset-sidecar/offset-sidecar/internal/hostnet"
	"github.com/offset-sidecar/offset-sidecar/internal/input"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
	"github.com/offset-sidecar/offset-sidecar/proxy"
	"github.com/offset-sidecar/offset-sidecar/upstream/auth"
	"go.yaml.in/yaml/v3"
)

// Config holds all settings, grouped by component. Each value comes from a flag, the environment, the file or the
// default in [All], in that order of precedence.
type Config struct {
	Version   string        // of this program
	Cluster   string        // name of the sidecar cluster
	DataDir   string        // empty means in memory, as in dev and with --role client
	MaxDrain  time.Duration // how long clients may stay after SIGTERM
	Memory    int64         // memory limit in bytes, or 0; has no flag, see daemon.ApplyMemoryLimit
	FreePorts bool          // a free port replaces a default one that is in use; has no flag
	Net       hostnet.Host  // has no flag

	Namespace  string
	Kubernetes string // hash of --kubernetes-ca, or ""

	Log struct {
		Format string // auto, json or text
		Level  string // debug, info, warn or error
	}
	Upstream struct {
		Seeds    []string     // host:port
		Security *auth.Config // nil means no TLS and no SASL
	}
	Proxy struct {
		Listen           string
		AdvertiseHost    string // "" = 127.0.0.1, but see AdvertisesLocalhost
		CertFile         string // "" means no TLS for clients
		KeyFile          string
		CheckACLs        bool // --client-acls upstream
		MaxFrame         int64
		MaxInflight      int
		MaxConnections   int
		UpstreamTimeout  time.Duration
		ConsumerProtocol bool // whether KIP-848 may be advertised

		Filter proxy.Filter // set for a backfill worker; has no flag
		Mapped MappedPort   // from the flags of dev
	}
	Coordinator    coordinator.Config
	Mirror         mirror.Config
	Lag            lag.Config
	MetricFamilies []string // --metrics-compat
	Replicate      struct {
		Fsync       bool
		RaftTimeout time.Duration
	}
	Peers   PeersConfig
	Tracing struct {
		DataRatio   float64
		RecordLinks bool
		// SharesEnvironment is set if the sidecar starts the application, which inherits its OTEL_ variables.
		SharesEnvironment bool
	}
	Admin struct {
		HTTP            string        // "" = off
		Admin           string        // "" = off
		StrictReady     bool          // every check affects /readyz
		LivenessStall   time.Duration // before /livez?consumers fails
		Quit            bool          // enables /quitquitquit
		ContainerSocket string        // socket for the image's health check; "" = none
	}

	Origins map[string]origin // by setting name
}

// origin is a setting's raw value and its source.
type origin struct {
	Value string
	From  string // for messages: "--listen", "OFFSET_SIDECAR_LISTEN", "sidecar.yaml" or "default"
	isSet bool   // false if Value is the default
}

// Source provides values for settings. Get returns false if it has none, and From names the source for messages.
type Source struct {
	From func(s *Setting) string
	Get  func(s *Setting) (value string, ok bool)
}

// Load builds a Config from sources, highest precedence first, and from the subcommand's defaults.
func Load(command string, sources []Source) (*Config, error) {
	c := &Config{Origins: map[string]origin{}}
	c.Coordinator.Group = group.DefaultConfig() // covers the fields that have no flag
	for i := range All {
		s := &All[i]
		if !s.AppliesTo(command) {
			continue
		}
		o := origin{Value: s.DefaultFor(command), From: "default"}
		for _, src := range sources {
			if v, ok := src.Get(s); ok {
				o = origin{Value: v, From: src.From(s), isSet: true}
				break
			}
		}
		if err := s.checkNoSecret(o); err != nil {
			return nil, err
		}
		err := s.set(c, o.Value)
		if bare := unquoted(o.Value); err != nil && bare != o.Value && s.set(c, bare) == nil {
			o.Value, err = bare, nil
		}
		if err != nil {
			return nil, fmt.Errorf("%s %q: %w", s.describe(o), o.Value, err)
		}
		c.Origins[s.Name] = o
	}
	return c, nil
}

// unquoted strips the quotes that Docker leaves in env_file values. Quotes can be part of a path or a secret, so Load
// tries this only if the raw value is invalid.
func unquoted(v string) string {
	if len(v) > 1 && (v[0] == '"' || v[0] == '\'') && v[len(v)-1] == v[0] {
		return v[1 : len(v)-1]
	}
	return v
}

// describe returns the setting's flag and the source of its value, for error messages.
func (s *Setting) describe(o origin) string {
	switch {
	case !o.isSet, o.From == "--"+s.Name:
		return "--" + s.Name
	case o.From == s.Env():
		return "--" + s.Name + " (from the environment, " + s.Env() + ")"
	}
	return "--" + s.Name + " (from " + o.From + ")"
}

// FileSource reads a YAML file whose keys are flag names. An unknown key is an error.
func FileSource(path, command string) (Source, error) {
	content, err := input.Settings.ReadFile(path)
	if err != nil {
		return Source{}, fmt.Errorf("--config: %w", err)
	}
	keys, err := parseKeys(input.Decode(content))
	if err != nil {
		return Source{}, fmt.Errorf("--config %s: %w", path, err)
	}
	values := map[string]string{}
	for key, node := range keys {
		i := slices.IndexFunc(All, func(s Setting) bool { return s.Name == key && s.AppliesTo(command) })
		if i < 0 {
			if name, _, ok := strings.Cut(key, "="); ok { // the rest may be a secret
				key = name + "=…"
			}
			var known []string
			for _, s := range All {
				known = append(known, s.Name)
			}
			return Source{}, fmt.Errorf("--config %s: line %d: unknown key %q%s; "+
				"keys are flag names, which 'offset-sidecar config print' lists",
				path, node.Line, key, phrase.SuggestCommand(key, known, "", ""))
		}
		v, err := scalar(&node, All[i].Repeatable)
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

// standardTags are the YAML tags that a value may have. The parser reads any unquoted text after ! as a tag.
var standardTags = []string{
	"!!str", "!!int", "!!float", "!!bool", "!!timestamp", "!!binary", "!!null", "!!seq", "!!map",
}

// scalar returns a YAML value in its command line form.
func scalar(node *yaml.Node, list bool) (string, error) {
	switch {
	case node.Style&yaml.TaggedStyle != 0 && !slices.Contains(standardTags, node.Tag):
		return "", fmt.Errorf("starts with !, which YAML reads as a tag; put the value in quotes")
	case node.Kind == yaml.ScalarNode && node.Tag == "!!null":
		return "", fmt.Errorf("has no value; put a value that starts with #, & or ! in quotes, " +
			"or remove the key to use the default")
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
	return "", fmt.Errorf("must be a single value; put a value that starts with [ or { in quotes")
}

// MapSource returns a Source that reports values as if they came from flags.
func MapSource(values map[string]string) Source {
	return Source{
		From: func(s *Setting) string { return "--" + s.Name },
		Get:  func(s *Setting) (string, bool) { v, ok := values[s.Name]; return v, ok },
	}
}

// EnvSource returns a Source for the OFFSET_SIDECAR_* variables.
func EnvSource(lookup func(string) (string, bool)) Source {
	return Source{
		From: func(s *Setting) string { return s.Env() },
		Get:  func(s *Setting) (string, bool) { v, ok := lookup(s.Env()); return v, ok && v != "" },
	}
}

// serviceEnvVar matches the variables that Kubernetes sets for a Service. Those of a Service named offset-sidecar have
// our prefix.
var serviceEnvVar = regexp.MustCompile(
	`_(SERVICE_HOST|SERVICE_PORT(_\w+)?|PORT(_\d+_(TCP|UDP)(_(PROTO|PORT|ADDR))?)?)$`)

// UnknownVariables returns the OFFSET_SIDECAR_* variables in environ that are not settings.
func UnknownVariables(environ []string) (names []string) {
	for _, variable := range environ {
		name, _, _ := strings.Cut(variable, "=")
		if strings.HasPrefix(name, "OFFSET_SIDECAR_") && name != "OFFSET_SIDECAR_CONFIG" &&
			!serviceEnvVar.MatchString(name) &&
			!slices.ContainsFunc(All, func(s Setting) bool { return s.Env() == name }) {
			names = append(names, name)
		}
	}
	return names
}

// Print writes the configuration as YAML that --config accepts, with the source of each value.
func (c *Config) Print(command string, write func(format string, args ...any)) {
	for i := range All {
		s := &All[i]
		if !s.AppliesTo(command) {
			continue
		}
		o := c.Origins[s.Name]
		value := o.Value
		if _, err := strconv.Atoi(value); err != nil && !s.IsBool { // numbers, true and false need no quotes
			if quoted, err := yaml.Marshal(value); err == nil {
				value = strings.TrimSpace(string(quoted))
			}
		}
		note, line := "", s.Name+": "+value
		if s.secret && o.Value != "" {
			line, note = "# "+s.Name+":", ": not shown"
		} else if o.Value == "" {
			line = "# " + s.Name + ":"
			meaning := s.EmptyMeans[command]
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

// RedactedOrigins returns a copy of Origins with secret values hidden.
func (c *Config) RedactedOrigins() map[string]origin {
	all := maps.Clone(c.Origins)
	for i := range All {
		if o := all[All[i].Name]; All[i].secret && o.Value != "" {
			o.Value = redacted
			all[All[i].Name] = o
		}
	}
	return all
}

// Valid cluster and host names.
var (
	clusterName = regexp.MustCompile(`^[a-zA-Z0-9][a-zA-Z0-9._-]{0,62}$`)
	hostName    = regexp.MustCompile(`^[a-zA-Z0-9_]([a-zA-Z0-9._-]{0,251}[a-zA-Z0-9])?\.?$`)
)

// Validate checks constraints between settings. upstreamNeeded is false for dev, which has an embedded broker.
func (c *Config) Validate(upstreamNeeded bool) error {
	if upstreamNeeded && len(c.Upstream.Seeds) == 0 {
		return fmt.Errorf("--upstream is missing: set it to the Kafka brokers, as in --upstream kafka:9092 " +
			"(or set OFFSET_SIDECAR_UPSTREAM, or \"upstream\" in the --config file); " +
			"to try the sidecar without a cluster, run 'offset-sidecar dev'")
	}
	if _, _, _, err := proxy.ParseListen(c.Proxy.Listen, c.Proxy.AdvertiseHost); err != nil {
		return err
	}
	if _, err := c.ListenCertificate(); err != nil {
		return err
	}
	if host, _, _ := net.SplitHostPort(c.Admin.Admin); c.Admin.Admin != "" && !IsLoopback(host) {
		return fmt.Errorf("--admin %s: must be a loopback address; use --http to expose health checks and metrics",
			c.Admin.Admin)
	}
	if c.Admin.Quit && c.Admin.Admin == "" {
		return fmt.Errorf("--quitquitquit needs --admin, which is off")
	}
	if err := c.validatePeers(); err != nil {
		return err
	}
	if err := c.validateClientACLs(); err != nil {
		return err
	}
	if g := c.Coordinator.Group; g.MinSessionTimeout > g.MaxSessionTimeout {
		return fmt.Errorf("--group-min-session-timeout %v is above --group-max-session-timeout %v",
			g.MinSessionTimeout, g.MaxSessionTimeout)
	}
	if err := c.validateConsumer(); err != nil {
		return err
	}
	return c.validatePorts()
}

// validateClientACLs rejects settings with which --client-acls upstream could be bypassed or cannot work. It also
// rejects lending the login to other hosts by default.
func (c *Config) validateClientACLs() error {
	switch p := &c.Peers; {
	case c.ExposesLogin() && !c.IsSet("client-acls"):
		return fmt.Errorf("--listen %s is not on loopback, so anyone who can connect would use the sidecar's upstream "+
			"login: listen on 127.0.0.1, or make clients log in with --client-acls upstream, "+
			"or accept that with --client-acls off", c.Proxy.Listen)
	case !c.Proxy.CheckACLs:
	case p.Token == "" && !p.mutualTLS():
		return fmt.Errorf("--client-acls upstream needs authenticated peers, even on loopback, because requests to " +
			"--peer are not checked: set --join-token-file, or --peer-cert, --peer-key and --peer-ca")
	case c.Mirror.Modes.Any() && !c.Upstream.Security.HasCredentials():
		return fmt.Errorf("--client-acls upstream needs a login for the sidecar, which imports and mirrors offsets "+
			"as itself: set --upstream-config to a file with credentials; %s", api.OffHint)
	}
	return nil
}

// validatePorts rejects two listeners on the same port, and an upstream address that is one of the listeners.
func (c *Config) validatePorts() error {
	listen := c.Proxy.Listen
	if host, port, _, err := proxy.ParseListen(listen, c.Proxy.AdvertiseHost); err == nil {
		listen = net.JoinHostPort(host, strconv.Itoa(port)) // unlike the other listeners, an empty host means loopback
	}
	listeners := []struct{ flag, addr string }{
		{"--listen", listen},
		{"--listen-mapped", c.Proxy.Mapped.Listen},
		{"--http", c.Admin.HTTP},
		{"--admin", c.Admin.Admin},
		{"--gossip", c.Peers.Gossip},
		{"--peer", c.Peers.Peer},
	}
	for i, a := range listeners {
		for _, b := range listeners[i+1:] {
			if a.addr != "" && b.addr != "" && SameListener(a.addr, b.addr) {
				return fmt.Errorf("%s %s and %s %s use the same port: change one of them (port 0 picks a free one)",
					a.flag, a.addr, b.flag, b.addr)
			}
		}
	}
	for _, seed := range c.Upstream.Seeds {
		if host, _, _ := net.SplitHostPort(seed); !IsLoopback(host) {
			continue
		}
		if SameListener(seed, listen) {
			return selfLoopError(seed, c.Proxy.Listen)
		}
		for _, l := range listeners[1:] {
			if l.addr != "" && SameListener(seed, l.addr) {
				return fmt.Errorf("--upstream %s is this sidecar's own %s address: "+
					"--upstream must name the Kafka brokers (if a local broker uses that port, choose another with %s)",
					seed, l.flag, l.flag)
			}
		}
	}
	return nil
}

func selfLoopError(seed, listen string) error {
	return fmt.Errorf("--upstream %s points to this sidecar, which listens on %s: "+
		"--upstream must name the Kafka brokers (if a local broker uses that port, choose another with --listen)",
		seed, listen)
}

// DefaultDataDir returns a cluster's data directory when --data-dir is not set. In the container image, root uses the
// same directory as other users, unless a volume is mounted at hostDataDir.
func DefaultDataDir(cluster string, lookup func(string) (string, bool), root, hasHostData bool) (string, error) {
	if _, container := lookup(ContainerVariable); root && (!container || hasHostData) {
		return filepath.Join(hostDataDir, cluster), nil
	}
	// The XDG specification says to ignore relative paths.
	if dir, ok := lookup("XDG_STATE_HOME"); ok && filepath.IsAbs(dir) {
		return filepath.Join(dir, "offset-sidecar", cluster), nil
	}
	if home, ok := lookup("HOME"); ok && filepath.IsAbs(home) {
		return filepath.Join(home, ".local", "state", "offset-sidecar", cluster), nil
	}
	return "", fmt.Errorf("--data-dir is missing and there is no home directory to default to: " +
		"set it to a directory that survives restarts")
}

// InternalGroupPrefix starts the names of the upstream groups in which the sidecars keep their own state.
const InternalGroupPrefix = lookup.OwnPrefix

// MinFreeBytes is the free disk space below which no write is acknowledged. Group requests that may write are refused
// earlier, at a margin above it that package store defines.
const MinFreeBytes = 64 << 20
