package manifest

import (
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/offset-sidecar/offset-sidecar/sidecar/settings"
	"go.yaml.in/yaml/v3"
)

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

// choosePorts picks sidecar ports that do not conflict with the application's.
func (w *workload) choosePorts(config *settings.Config) {
	taken := w.applicationPorts()
	conflicts := func(port, extra int) bool {
		return slices.ContainsFunc(taken, func(t int) bool { return port <= t && t <= port+extra })
	}

	w.Ports = maps.Clone(defaultPorts)
	w.Env = map[string]string{}
	w.ClientAddr = settings.DialAddr(config.Proxy.Listen)
	for _, name := range slices.Sorted(maps.Keys(defaultPorts)) {
		port := defaultPorts[name]
		step, extra := -100, 0
		if name == "listen" {
			step, extra = 1000, 256 // the per-broker ports follow it
		}
		for conflicts(port, extra) {
			port += step
		}
		isSetByUser := name == "listen" && config.IsSet(name)
		if port == defaultPorts[name] || isSetByUser {
			continue
		}
		w.Ports[name] = port
		switch addr := fmt.Sprintf("127.0.0.1:%d", port); name {
		case "listen":
			w.ClientAddr = addr
			fallthrough
		case "admin": // set in the environment, so that commands run with 'kubectl exec' see it
			w.Env["OFFSET_SIDECAR_"+strings.ToUpper(name)] = addr
		}
	}

	// In a pod without an IPv4 address, librdkafka can resolve localhost but not 127.0.0.1.
	if config.Proxy.AdvertiseHost == "localhost" {
		w.ClientAddr = "localhost:" + settings.PortOf(w.ClientAddr)
	}
}

// addPortSettings adds the flags for the ports that choosePorts has moved. It fails if the application uses --listen.
func (w *workload) addPortSettings(config *settings.Config, values map[string]string) error {
	port, _ := strconv.Atoi(settings.PortOf(w.ClientAddr))
	if slices.Contains(w.applicationPorts(), port) {
		return fmt.Errorf("--listen %s: the application already uses that port; choose another, or remove --listen",
			config.Proxy.Listen)
	}

	for _, name := range []string{"http", "gossip", "peer"} {
		if w.Ports[name] != defaultPorts[name] {
			values[name] = fmt.Sprintf(":%d", w.Ports[name])
		}
	}
	return nil
}

// earlyContainers returns the init containers that start before the sidecar: all up to the last one that it needs, and
// any that the user has already put before it.
func (w *workload) earlyContainers() []*yaml.Node {
	var others []*yaml.Node
	count := 0
	for _, container := range items(w.spec(), "initContainers") {
		isSidecar := text(container, "name") == sidecarContainerName
		if !isSidecar {
			others = append(others, container)
		}
		if isSidecar || meshProxy.matches(text(container, "name")) || w.writesLoginFiles(container) {
			count = len(others)
		}
	}
	return others[:count]
}

// writesLoginFiles reports whether a container can write to an emptyDir that the sidecar's login reads, as one does
// that builds a trust store.
func (w *workload) writesLoginFiles(container *yaml.Node) bool {
	return slices.ContainsFunc(w.Login.mounts, func(mount *yaml.Node) bool {
		volume := text(mount, "name")
		return w.isEmptyDir(volume) && canWrite(container, volume)
	})
}

func (w *workload) isEmptyDir(volume string) bool {
	return nodeAt(named(items(w.spec(), "volumes"), volume), "emptyDir") != nil
}

func canWrite(container *yaml.Node, volume string) bool {
	mount := named(items(container, "volumeMounts"), volume)
	return mount != nil && text(mount, "readOnly") != "true"
}

// earlierSidecar returns the sidecar's container if the input already has one, and otherwise nil.
func (w *workload) earlierSidecar() *yaml.Node {
	return named(items(w.spec(), "initContainers"), sidecarContainerName)
}

// moveSidecar moves the sidecar to a position among a pod spec's init containers.
func moveSidecar(spec *yaml.Node, position int) {
	list := nodeAt(spec, "initContainers")
	sidecar := named(list.Content, sidecarContainerName)
	others := slices.DeleteFunc(list.Content, func(container *yaml.Node) bool { return container == sidecar })
	list.Content = slices.Insert(others, position, sidecar)
}

// putEarlyContainersFirst names the early containers in the sidecar's patch, because a patch orders those that it names.
func (w *workload) putEarlyContainersFirst(patch *yaml.Node) {
	list := nodeAt(patch, w.podPath("spec", "initContainers")...)
	for i, container := range w.earlyContainers() {
		list.Content = slices.Insert(list.Content, i, mapping("name", textNode(text(container, "name"))))
	}
}
