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

	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/settings"
	"go.yaml.in/yaml/v3"
)

// This file inspects the application's containers. The sidecar must avoid their ports, and any broker addresses in them
// would bypass it.

// sidecarContainerName is the name of the sidecar's container in a pod.
const sidecarContainerName = "offset-sidecar"

// defaultPorts are the sidecar's default ports, by flag name.
var defaultPorts = map[string]int{"listen": 19092, "http": 19090, "admin": 19091, "gossip": 7946, "peer": 7947}

// containerLists are the pod spec fields that hold containers.
var containerLists = []string{"initContainers", "containers"}

// containers returns all containers except the sidecar's.
func (w *workload) containers() (all []*yaml.Node) {
	for _, list := range containerLists {
		for _, c := range items(w.spec(), list) {
			if text(c, "name") != sidecarContainerName {
				all = append(all, c)
			}
		}
	}
	return all
}

// applicationPorts returns the ports that the application declares or probes.
func (w *workload) applicationPorts() (ports []int) {
	for _, c := range w.containers() {
		declared := []string{}
		for _, port := range items(c, "ports") {
			declared = append(declared, text(port, "containerPort"))
		}
		for _, probe := range []string{"startupProbe", "livenessProbe", "readinessProbe"} {
			if text(c, probe, "httpGet", "path") == consumersPath { // that port is the sidecar's
				continue
			}
			for _, handler := range []string{"httpGet", "tcpSocket", "grpc"} {
				declared = append(declared, text(c, probe, handler, "port"))
			}
		}
		for _, port := range declared {
			if n, err := strconv.Atoi(port); err == nil { // skip missing and named ports
				ports = append(ports, n)
			}
		}
	}
	return ports
}

// choosePorts picks sidecar ports that do not conflict with the application's, and adds the settings for them.
func (w *workload) choosePorts(config *settings.Config, values map[string]string) error {
	taken := w.applicationPorts()
	conflicts := func(port, extra int) bool {
		return slices.ContainsFunc(taken, func(t int) bool { return port <= t && t <= port+extra })
	}
	w.Ports, w.Env, w.ClientAddr = maps.Clone(defaultPorts), map[string]string{}, settings.DialAddr(config.Proxy.Listen)
	if port, _ := strconv.Atoi(settings.PortOf(w.ClientAddr)); config.IsSet("listen") && conflicts(port, 0) {
		return fmt.Errorf("--listen %s: the application already uses that port; choose another, or remove --listen",
			config.Proxy.Listen)
	}
	for _, name := range slices.Sorted(maps.Keys(defaultPorts)) {
		port, step, extra := defaultPorts[name], -100, 0
		if name == "listen" {
			step, extra = 1000, 256 // the per-broker ports follow it
		}
		for conflicts(port, extra) {
			port += step
		}
		if port == defaultPorts[name] || name == "listen" && config.IsSet(name) {
			continue
		}
		w.Ports[name] = port
		switch addr := fmt.Sprintf("127.0.0.1:%d", port); name {
		case "listen":
			w.ClientAddr = addr
			fallthrough
		case "admin": // set in the environment, so that commands run with 'kubectl exec' see it
			w.Env["OFFSET_SIDECAR_"+strings.ToUpper(name)] = addr
		default:
			values[name] = fmt.Sprintf(":%d", port)
		}
	}
	return nil
}

// plaintextProtocol is the security.protocol that clients use with a sidecar.
const plaintextProtocol = "PLAINTEXT"

const brokerAddress = `(?:\$[({][\w.-]+[)}]|\[[0-9a-fA-F:]+\]|[A-Za-z0-9][\w.-]*):(?:[0-9]{2,5}\b|\$[({][\w.-]+[)}])`

var (
	// brokerList matches a list of addresses and the flag or key before it.
	brokerList = regexp.MustCompile(`(?:([\w.-]+)(?:=|\s+)["']?)?(https?://)?(` +
		brokerAddress + `(?:\s*,\s*` + brokerAddress + `)*)`)
	// brokerName matches the names of variables and flags that hold broker addresses.
	brokerName = regexp.MustCompile(`(?i)(bootstrap[-_.]?servers?|(kafka|redpanda)` +
		`([-_.]?(\w*brokers?\w*|bootstrap\w*|servers?|urls?|hosts?|addr\w*|endpoints?|nodes?))?)$`)
	// addressSuffix matches the names that end in a word for an address. brokerName also matches KAFKA_BROKER_PASSWORD.
	addressSuffix = regexp.MustCompile(`(?i)(kafka|redpanda|bootstrap|` +
		`(broker|server|host|node|endpoint|ur[il]|addr|address|addresse|connect)s?([-_.]?list)?|servers[-_.]?config)$`)
	// brokerHostOrPort matches the names of variables that hold only a broker's host or port.
	brokerHostOrPort = regexp.MustCompile(`(?i)(?:kafka|redpanda)[-_.]?(?:(?:broker|bootstrap)[-_.]?)?` +
		`(host|port)(?:name)?$`)
	protocolSetting = regexp.MustCompile(`(?i)security[-_.]?protocol=(\w+)$`)
)

// wiring holds the broker addresses to replace and the sidecar address that replaces them.
type wiring struct {
	brokers     []string          // host:port
	sidecarAddr string            // host:port
	protocols   map[string]string // the values of security.protocol that do not work with the sidecar, and those that do
}

func newWiring(config *settings.Config, sidecarAddr string) *wiring {
	protocols := map[string]string{"SSL": plaintextProtocol, "SASL_SSL": plaintextProtocol}
	if config.Proxy.CheckACLs {
		protocols["SASL_SSL"] = "SASL_PLAINTEXT"
	} else if config.Upstream.Security.UsesKerberos() { // a client's own ticket would name the sidecar's host
		protocols["SASL_PLAINTEXT"] = plaintextProtocol
	}
	return &wiring{slices.Clone(config.Upstream.Seeds), sidecarAddr, protocols}
}

// rewrite replaces broker addresses, or a security protocol, in the value of the named variable or flag. It returns the new
// value and the part that it replaced, which is "" if nothing matched.
func (r *wiring) rewrite(name, value string) (newValue, replaced string) {
	_, port, _ := net.SplitHostPort(r.sidecarAddr)
	if brokerHostOrPort.MatchString(name) && value != "" && !strings.Contains(value, ":") {
		if newValue = r.valueByName(name); value == newValue || settings.IsLoopback(value) {
			return value, ""
		}
		return newValue, value
	}
	if set := protocolSetting.FindStringSubmatch(name + "=" + value); set != nil {
		if protocol, ok := r.protocols[strings.ToUpper(set[1])]; ok {
			return strings.TrimSuffix(value, set[1]) + protocol, set[1]
		}
	}
	newValue = brokerList.ReplaceAllStringFunc(value, func(found string) string {
		m := brokerList.FindStringSubmatch(found)
		flag, httpScheme, list := m[1], m[2], m[3]
		namedAsBrokers := httpScheme == "" && (brokerName.MatchString(name) || brokerName.MatchString(flag))
		brokers := namedAsBrokers || slices.ContainsFunc(strings.Split(list, ","), r.isBroker)
		if at, p, _ := net.SplitHostPort(list); !brokers || p == port && settings.IsLoopback(at) {
			return found
		}
		replaced = list
		return strings.TrimSuffix(found, list) + r.sidecarAddr
	})
	return newValue, replaced
}

// valueByName returns the sidecar's host, port or address if a variable's name calls for one, and otherwise "".
func (r *wiring) valueByName(name string) string {
	host, port, _ := net.SplitHostPort(r.sidecarAddr)
	switch part := brokerHostOrPort.FindStringSubmatch(name); {
	case part != nil && strings.EqualFold(part[1], "port"):
		return port
	case part != nil:
		return host
	case brokerName.MatchString(name) && addressSuffix.MatchString(name):
		return r.sidecarAddr
	}
	return ""
}

// learnBrokers records the addresses in a variable whose name marks them as brokers, so that they are also recognized
// under other names.
func (r *wiring) learnBrokers(name, value string) {
	if !brokerName.MatchString(name) {
		return
	}
	for _, m := range brokerList.FindAllStringSubmatch(value, -1) {
		for addr := range strings.SplitSeq(m[3], ",") {
			addr = strings.TrimSpace(addr)
			host, _, _ := net.SplitHostPort(addr)
			if m[2] == "" && !settings.IsLoopback(host) && !strings.Contains(addr, "$") {
				r.brokers = append(r.brokers, addr)
			}
		}
	}
}

// isBroker reports whether addr is a known broker. It also matches on the first DNS label, because kafka, kafka.shop
// and kafka.shop.svc.cluster.local are the same Service.
func (r *wiring) isBroker(addr string) bool {
	host, port, _ := net.SplitHostPort(strings.TrimSpace(addr))
	first, _, _ := strings.Cut(host, ".")
	return slices.ContainsFunc(r.brokers, func(broker string) bool {
		h, p, _ := net.SplitHostPort(broker)
		known, _, _ := strings.Cut(h, ".")
		return p == port && (h == host || first == known && net.ParseIP(host) == nil)
	})
}

// isSidecar reports whether value contains the sidecar's address.
func (r *wiring) isSidecar(value string) bool {
	return strings.Contains(strings.ReplaceAll(value, "localhost:", "127.0.0.1:"), r.sidecarAddr)
}

// brokerRef is a place where a workload refers to brokers.
type brokerRef struct {
	container      *yaml.Node // nil for a mounted file, which other workloads may share
	variables      []string   // the environment variables, if arg is nil
	arg            *yaml.Node // an element of command or args
	oldValue, from string     // from names the ConfigMap or Secret, if any
	newValue       string
}

func (m *brokerRef) String() string {
	where := ""
	if m.container != nil {
		source := cmp.Or(strings.Join(m.variables, ", "), "command line")
		where = "container " + text(m.container, "name") + ", " + source + ": "
	}
	return where + strings.TrimSpace(m.oldValue+" "+m.from)
}

// findBrokerRefs searches the application's containers and the ConfigMaps and Secrets in documents. wired reports
// whether anything already refers to the sidecar.
func (w *workload) findBrokerRefs(r *wiring, documents []*yaml.Node) (found []brokerRef, wired bool) {
	for _, c := range w.containers() {
		for _, v := range variables(c, documents) {
			r.learnBrokers(v.name, v.value)
		}
	}
	for _, c := range w.containers() {
		unresolved, before, all := "", len(found), variables(c, documents)
		hasPort := slices.ContainsFunc(all, func(v variable) bool {
			part := brokerHostOrPort.FindStringSubmatch(v.name)
			return part != nil && strings.EqualFold(part[1], "port")
		})
		for _, v := range all {
			newValue, replaced := r.rewrite(v.name, v.value)
			wired = wired || r.isSidecar(v.value)
			switch {
			case !v.resolved && v.name == "":
				unresolved = v.from
			case !v.resolved && r.valueByName(v.name) != "":
				if newValue = r.sidecarAddr; hasPort { // otherwise KAFKA_HOST includes the port
					newValue = r.valueByName(v.name)
				}
				found = append(found, brokerRef{
					container: c, variables: []string{v.name}, from: v.from, newValue: newValue,
				})
			case replaced != "":
				found = append(found, brokerRef{
					container: c, variables: []string{v.name}, oldValue: replaced, from: v.from, newValue: newValue,
				})
			}
		}
		for _, list := range []string{"command", "args"} {
			flag := ""
			for _, arg := range items(c, list) {
				newValue, replaced := r.rewrite(flag, arg.Value)
				if wired = wired || r.isSidecar(arg.Value); replaced != "" {
					found = append(found, brokerRef{container: c, arg: arg, oldValue: replaced, newValue: newValue})
				}
				if flag = arg.Value; !strings.HasPrefix(flag, "-") {
					flag = ""
				}
			}
		}
		if unresolved != "" && len(found) == before && !wired {
			found = append(found, brokerRef{container: c, variables: settings.BootstrapEnvVars, newValue: r.sidecarAddr,
				from: "may be set " + unresolved + ", which is not in this file"})
		}
	}
	for _, volume := range items(w.spec(), "volumes") {
		name := text(volume, "configMap", "name")
		for file, content := range pairs(dataOf(documents, "ConfigMap", name)) {
			if _, replaced := r.rewrite("", content.Value); replaced != "" {
				found = append(found, brokerRef{oldValue: replaced, from: "in " + file + " of the ConfigMap " + name})
			}
		}
	}
	return found, wired
}

// variable is an entry in a container's environment.
type variable struct {
	name     string // "" stands for the unknown variables of from
	value    string
	resolved bool   // whether the value is known
	from     string // "from the ConfigMap web"
}

// variables returns a container's environment. env takes precedence over envFrom.
func variables(c *yaml.Node, documents []*yaml.Node) (all []variable) {
	set := map[string]bool{}
	for _, e := range items(c, "env") {
		v := variable{name: text(e, "name"), value: text(e, "value"), resolved: true}
		for kind, ref := range map[string]string{"ConfigMap": "configMapKeyRef", "Secret": "secretKeyRef"} {
			if name := text(e, "valueFrom", ref, "name"); name != "" {
				data := dataOf(documents, kind, name)
				v.value = text(data, text(e, "valueFrom", ref, "key"))
				v.resolved, v.from = data != nil, "from the "+kind+" "+name
			}
		}
		set[v.name] = true
		all = append(all, v)
	}
	for _, e := range items(c, "envFrom") {
		for kind, ref := range map[string]string{"ConfigMap": "configMapRef", "Secret": "secretRef"} {
			name := text(e, ref, "name")
			data, from := dataOf(documents, kind, name), "from the "+kind+" "+name
			if name != "" && data == nil {
				all = append(all, variable{from: from})
			}
			for key, value := range pairs(data) {
				if key = text(e, "prefix") + key; !set[key] {
					all = append(all, variable{key, value.Value, true, from})
				}
			}
		}
	}
	return all
}

// dataOf returns the data of a ConfigMap or the stringData of a Secret, or nil if documents does not have it.
func dataOf(documents []*yaml.Node, kind, name string) *yaml.Node {
	for _, o := range documents {
		if text(o, "kind") == kind && text(o, "metadata", "name") == name {
			return nodeAt(o, map[string]string{"ConfigMap": "data", "Secret": "stringData"}[kind])
		}
	}
	return nil
}

// containerPatch is the patch for one application container.
type containerPatch struct {
	Name    string
	Env     []map[string]any `yaml:",omitempty"`
	Command []string         `yaml:",omitempty"`
	Args    []string         `yaml:",omitempty"`
}

// rewire points the application at the sidecar, both in the workload and in spec, the pod spec of the patch.
func (w *workload) rewire(found []brokerRef, spec *yaml.Node) {
	patches := map[*yaml.Node]*containerPatch{}
	for _, m := range found {
		if m.newValue == "" {
			continue
		}
		patch := patches[m.container]
		if patch == nil {
			patch = &containerPatch{Name: text(m.container, "name")}
			patches[m.container] = patch
		}
		for _, name := range m.variables {
			setVariable(m.container, name, m.newValue)
			e := map[string]any{"name": name, "value": m.newValue}
			if m.from != "" {
				e["valueFrom"] = nil
			}
			patch.Env = append(patch.Env, e)
		}
		if m.arg != nil { // a patch replaces these lists as a whole
			m.arg.Value = m.newValue
			patch.Command, patch.Args = scalarsAt(m.container, "command"), scalarsAt(m.container, "args")
		}
	}
	for _, list := range containerLists {
		for _, c := range items(w.spec(), list) {
			var node yaml.Node
			if patches[c] == nil || node.Encode(patches[c]) != nil { // encoding strings cannot fail
				continue
			}
			all := listAt(spec, list)
			all.Content = append(all.Content, &node)
		}
	}
}

// setVariable sets a container's variable to a literal value, replacing any valueFrom.
func setVariable(c *yaml.Node, name, value string) {
	entry := mapping("name", textNode(name))
	entry.Content = append(entry.Content, textNode("value"), textNode(value))
	env := listAt(c, "env")
	if i := slices.IndexFunc(env.Content, func(e *yaml.Node) bool { return text(e, "name") == name }); i < 0 {
		env.Content = append(env.Content, entry)
	} else if old := nodeAt(env.Content[i], "value"); old != nil {
		old.Value = value
	} else {
		env.Content[i].Content = entry.Content
	}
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
	if tls && w.LoginFile == "" {
		text += "The application uses TLS to reach Kafka, so the sidecar needs it too: " +
			"pass the application's TLS and login settings with --upstream-config FILE.\n"
	}
	if manual.Len() > 0 {
		text += "If the application reads these addresses, change them to " + w.ClientAddr + " manually:\n"
	}
	return text + manual.String()
}
