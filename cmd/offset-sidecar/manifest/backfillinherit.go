package manifest

import (
	"cmp"
	"slices"
	"strings"

	"github.com/offset-sidecar/offset-sidecar/sidecar/settings"
	"go.yaml.in/yaml/v3"
)

// A worker replaces the sidecar that a workload already has. It keeps that sidecar's way to Kafka, but nothing that
// makes it part of a cluster.

const settingPrefix = "OFFSET_SIDECAR_"

func settingVariable(name string) string {
	return settingPrefix + strings.ToUpper(strings.ReplaceAll(name, "-", "_"))
}

// sidecarSetting returns a setting of the input's sidecar as the value for a flag, or "". It may refer to variables.
func (w *workload) sidecarSetting(name string) string {
	sidecar := w.earlierSidecar()
	for _, arg := range slices.Backward(arguments(sidecar)) {
		value, hasValue := strings.CutPrefix(arg.value, "--"+name+"=")
		if hasValue || arg.name == "--"+name {
			return value
		}
	}
	if s := findVariable(w.variables(sidecar), settingVariable(name)); s != nil {
		return "$(" + s.name + ")"
	}
	return ""
}

// inheritAddresses takes those addresses from the input's sidecar that the user has not set.
func (w *workload) inheritAddresses(config *settings.Config) {
	// A sidecar that was written by hand may be an ordinary container.
	if sidecar := named(items(w.spec(), "containers"), sidecarContainerName); sidecar != nil {
		position := len(w.earlyContainers())
		initContainers := listAt(w.spec(), "initContainers")
		initContainers.Content = slices.Insert(initContainers.Content, position, sidecar)

		containers := listAt(w.spec(), "containers")
		containers.Content = filter(containers.Content, func(c *yaml.Node) bool { return c != sidecar })
	}
	visible := func(name string) (addresses []string) {
		value := expandVariables(w.sidecarSetting(name), w.variables(w.earlierSidecar()))
		if value == "" || strings.Contains(value, "$") {
			return nil
		}
		return strings.Split(value, ",")
	}

	if len(w.Upstream) == 0 && w.upstreamFrom == nil {
		w.Upstream = visible("upstream")
	}
	if listen := visible("listen"); len(listen) > 0 && !config.IsSet("listen") {
		w.ClientAddr = settings.DialAddr(listen[0])
	}
}

// inheritsLogin reports whether the worker logs in as the input's sidecar does.
func (j *backfillJob) inheritsLogin() bool {
	return j.Login.File == "" && cmp.Or(j.sidecarSetting("upstream-config"), j.sidecarSetting("config")) != ""
}

// LoginSecret returns the name of the Secret for the Job's own login. Production's sidecars do not mount it.
func (j *backfillJob) LoginSecret() string { return j.Shared + "-backfill-login" }

// LoginSecrets is like the workload's method, but ends with the Job's own Secret.
func (j *backfillJob) LoginSecrets() []string {
	return append(j.workload.LoginSecrets(), j.LoginSecret())
}

// inheritEnvironment gives the worker the variables and mounts of the input's sidecar, except those for its cluster.
func (j *backfillJob) inheritEnvironment() {
	sidecar := j.earlierSidecar()
	kept := slices.Concat(workerSettings, []string{"upstream", "upstream-config", "config", "listen-cert", "listen-key"})
	for _, entry := range items(sidecar, "env") {
		name := text(entry, "name")
		isKept := slices.ContainsFunc(kept, func(setting string) bool { return settingVariable(setting) == name })
		if isKept || !strings.HasPrefix(name, settingPrefix) {
			j.Login.env = appendOnce(j.Login.env, entry)
		}
	}
	for _, entry := range items(sidecar, "envFrom") {
		j.Login.envFrom = appendOnce(j.Login.envFrom, entry)
	}

	dataDir := cmp.Or(expandVariables(j.sidecarSetting("data-dir"), j.variables(sidecar)), "/data")
	for _, mount := range items(sidecar, "volumeMounts") {
		path := text(mount, "mountPath")
		isOldLogin := j.Login.File != "" && pathsOverlap(path, j.MountPath("kafka"))
		isTaken := slices.ContainsFunc(j.Login.mounts, func(m *yaml.Node) bool { return text(m, "mountPath") == path })
		if !isWithin(dataDir, path) && !isOldLogin && !isTaken {
			j.Login.mounts = append(j.Login.mounts, mount)
		}
	}
}
