package manifest

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
)

// placeholder stands for a value in a suggested properties file that the input does not provide.
const placeholder = "FILL_IN"

// checkUpstream returns an error if the sidecar is known to be unable to use the upstream cluster.
func (w *workload) checkUpstream() error {
	if w.losesLogin() {
		return fmt.Errorf("the sidecar of %s has a login, which it would lose. Pass that file again:\n  %s",
			w, w.command.with("upstream-config", "client.properties"))
	}

	var problems []error
	fixed := w.command
	if service, found := w.upstreamIs(noArbiterAddress); found && w.Elects {
		problems = append(problems, fmt.Errorf("%s does not allow the sidecars' election topic: "+
			"set --bootstrap-expect to the number of pods that start together (3, or fewer if there never are 3)",
			service))
		fixed = fixed.without("bootstrap-arbiter").without("auto-recover")
		fixed = fixed.with("bootstrap-expect", strconv.Itoa(min(w.replicas(), 3)))
	}

	// A file that states a protocol settles the matter, because --upstream may be another listener.
	if reason := w.reasonForLogin(); reason != "" && w.Login.Protocol == "" {
		problems = append(problems, w.missingLoginError(reason, fixed))
	} else if len(problems) > 0 {
		return fmt.Errorf("%w:\n  %s", problems[0], fixed)
	}
	return errors.Join(problems...)
}

// losesLogin reports whether only the sidecar of an earlier run has a login to the same brokers. After that run, the
// application no longer shows that they need one.
func (w *workload) losesLogin() bool {
	args := scalarsAt(w.earlierSidecar(), "args")
	hadLogin := slices.ContainsFunc(args, func(arg string) bool { return strings.HasPrefix(arg, "--upstream-config") })
	hasSameBrokers := slices.Contains(args, "--upstream="+strings.Join(w.Upstream, ","))
	return hadLogin && (hasSameBrokers || w.followedVariable()) && w.Login.File == ""
}

// replicas returns the number of pods that the workload starts together, as far as it says so.
func (w *workload) replicas() int {
	count, _ := strconv.Atoi(cmp.Or(text(w.object, "spec", "replicas"), w.jobField("parallelism")))
	return max(count, 1)
}

// upstreamIs looks up the addresses of --upstream in the table of known things.
func (w *workload) upstreamIs(m meaning) (detail string, found bool) {
	for _, seed := range w.Upstream {
		if detail, found := m.find(seed); found {
			return detail, true
		}
	}
	return "", false
}

// upstreamProtocols returns the protocols that the application may use for the upstream cluster. Variables and
// arguments override files.
func (w *workload) upstreamProtocols() []*mention {
	protocols := filter(w.mentions, func(m *mention) bool {
		if !m.isProtocol() || m.cluster == otherCluster {
			return false
		}

		// A protocol without an address counts only if the upstream address is out of sight too.
		mayBeUpstream := m.partOf == nil && !w.namesUpstream()
		return m.cluster != noCluster || mayBeUpstream
	})
	overridesFiles := func(m *mention) bool { return !m.isInFile() && m.partOf == nil }
	if slices.ContainsFunc(protocols, overridesFiles) {
		return slices.DeleteFunc(protocols, (*mention).isInFile)
	}
	return protocols
}

// showsTLS reports whether the application's protocol or the address of --upstream calls for TLS.
func (w *workload) showsTLS() bool {
	_, needsTLS := w.upstreamIs(tlsAddress)
	return needsTLS || slices.ContainsFunc(w.upstreamProtocols(), (*mention).usesTLS)
}

// reasonForLogin says how the input shows that the sidecar needs TLS or a login, or returns "".
func (w *workload) reasonForLogin() string {
	for _, m := range w.upstreamProtocols() {
		switch {
		case m.isInFile() && m.cluster == bothClusters:
			// The file has several clusters or profiles, and the protocol may be for any of them.
		case m.usesTLS():
			return fmt.Sprintf("%s reaches Kafka with TLS (%s)", w, m)
		case m.usesSASL() && (w.Elects || w.requiresImport):
			return fmt.Sprintf("%s logs in to Kafka (%s)", w, m)
		}
	}
	if service, found := w.upstreamIs(tlsAddress); found {
		return "--upstream is " + service + ", which needs TLS"
	}
	if w.hasCredentials() && (w.Elects || w.requiresImport) {
		return fmt.Sprintf("%s has a Kafka user name and a password", w)
	}
	return ""
}

// hasCredentials reports whether the application has a user name and a password for Kafka, and nothing shows that it
// leaves them unused.
func (w *workload) hasCredentials() bool {
	statesProtocol := slices.ContainsFunc(w.upstreamProtocols(), func(m *mention) bool { return !m.setting.hidden })
	if statesProtocol || w.earlierSidecar() != nil {
		return false
	}

	has := map[string]bool{}
	for _, s := range w.variables(w.lenders()[0]) {
		if loginSwitchedOff.matches(s.name + "=" + s.value) {
			return false
		}
		isSet := s.value != "" || (s.hidden && !s.isOptional())
		if property, _ := loginName.find(s.name); isSet && !w.isForOtherCluster(s) {
			has[property] = true
		}
	}
	return has["sasl.username"] && has["sasl.password"]
}

// missingLoginError returns the commands that write a properties file for the sidecar and use it.
func (w *workload) missingLoginError(reason string, command commandLine) error {
	if w.Login.File != "" {
		return fmt.Errorf("%s, but --upstream-config %s has no security.protocol: add a line such as "+
			"security.protocol=SASL_SSL", reason, w.Login.File)
	}

	file := w.Name + "-sidecar.properties"
	var write strings.Builder
	write.WriteString("  printf '%s\\n' \\\n")
	for _, line := range w.suggestProperties() {
		fmt.Fprintf(&write, "    %s \\\n", phrase.ShellQuote(line))
	}
	fmt.Fprintf(&write, "    > %s", file)

	step := "Write the application's settings to a file"
	if strings.Contains(write.String(), placeholder) {
		step += ", replacing each " + placeholder + " with a value or with ${env:VARIABLE}"
	}
	if strings.Contains(write.String(), ".location="+placeholder) {
		step += ". Its certificates may be in " + strings.Join(w.mountPaths(), " or ") +
			"; leave out the line for a file that it does not use"
	}
	if !w.showsTLS() && !slices.ContainsFunc(w.upstreamProtocols(), (*mention).usesSASL) {
		step += ". The protocol is a guess: it is SASL_SSL with TLS, and SASL_PLAINTEXT without"
	}
	return fmt.Errorf("%s, so the sidecar needs --upstream-config FILE.\n%s:\n%s\nThen run:\n  %s\n"+
		"Check that the file has the login and any private CA ("+
		phrase.SeeHelp("manifest", "docs/guides/logins.md#on-kubernetes")+"). "+
		"If --upstream needs neither, write only security.protocol=PLAINTEXT",
		reason, step, &write, command.with("upstream-config", file))
}

// suggestProperties returns the lines of a properties file that reuses the application's variables.
func (w *workload) suggestProperties() []string {
	properties := map[string]string{}
	expected, _ := w.upstreamIs(loginAddress)
	for line := range strings.FieldsSeq(expected) {
		property, value, _ := strings.Cut(line, "=")
		properties[property] = value
	}
	maps.Copy(properties, w.propertiesFromVariables())

	protocols := w.upstreamProtocols()
	hasLogin := cmp.Or(properties["sasl.mechanism"], properties["sasl.jaas.config"], properties["sasl.password"]) != ""
	usesSASL := hasLogin || slices.ContainsFunc(protocols, (*mention).usesSASL)

	protocol := "PLAINTEXT"
	hasTrustStore := cmp.Or(properties["ssl.truststore.location"], properties["ssl.truststore.certificates"]) != ""
	if w.showsTLS() || (len(protocols) == 0 && hasTrustStore) {
		protocol = "SSL"
	}
	if usesSASL {
		protocol = "SASL_" + protocol
		for _, property := range requiredForSASL(properties) {
			properties[property] = cmp.Or(properties[property], placeholder)
		}
	}

	for _, store := range []string{"ssl.keystore", "ssl.truststore"} {
		if properties[store+".password"] == "" && w.mayHavePassword(properties[store+".location"]) {
			properties[store+".password"] = placeholder
		}
	}

	if strings.HasSuffix(protocol, "SSL") && len(w.mountPaths()) > 0 {
		askForCertificates(properties, usesSASL)
	}

	lines := []string{"security.protocol=" + protocol}
	for _, property := range slices.Sorted(maps.Keys(properties)) {
		lines = append(lines, property+"="+properties[property])
	}
	content := strings.Join(lines, "")
	if strings.Contains(content, "${env:") || strings.Contains(content, placeholder) {
		lines = append(lines, "config.providers=env",
			"config.providers.env.class=org.apache.kafka.common.config.provider.EnvVarConfigProvider")
	}
	return lines
}

// requiredForSASL returns the properties that a login needs, given those that it has.
func requiredForSASL(properties map[string]string) []string {
	mechanism := strings.ToUpper(properties["sasl.mechanism"])
	hasJAAS := properties["sasl.jaas.config"] != ""
	hasHandler := properties["sasl.login.callback.handler.class"] != ""
	switch {
	case mechanism == "AWS_MSK_IAM", mechanism == "OAUTHBEARER" && hasHandler:
		return nil
	case mechanism == "OAUTHBEARER" && hasJAAS:
		return []string{"sasl.oauthbearer.token.endpoint.url"}
	case mechanism == "OAUTHBEARER":
		return []string{
			"sasl.oauthbearer.token.endpoint.url", "sasl.oauthbearer.client.id", "sasl.oauthbearer.client.secret",
		}
	case hasJAAS:
		return []string{"sasl.mechanism"}
	case mechanism == "GSSAPI":
		return []string{"sasl.kerberos.keytab", "sasl.kerberos.principal"}
	}
	return []string{"sasl.mechanism", "sasl.username", "sasl.password"}
}

// mountPaths returns where the application mounts volumes that can hold certificates.
func (w *workload) mountPaths() (paths []string) {
	for _, mount := range items(w.lenders()[0], "volumeMounts") {
		if !w.isEmptyAtStart(text(mount, "name")) {
			paths = append(paths, text(mount, "mountPath"))
		}
	}
	return paths
}

// askForCertificates adds a placeholder for each file of a TLS connection that no property provides.
func askForCertificates(properties map[string]string, usesSASL bool) {
	has := func(names ...string) bool {
		return slices.ContainsFunc(names, func(name string) bool { return properties[name] != "" })
	}
	if !has("ssl.truststore.location", "ssl.truststore.certificates") {
		properties["ssl.ca.location"] = placeholder
	}

	hasCertificate := has("ssl.certificate.location", "ssl.keystore.certificate.chain")
	hasKey := has("ssl.key.location", "ssl.keystore.key")
	logsInWithCertificate := !usesSASL || hasCertificate || hasKey
	if !logsInWithCertificate || has("ssl.keystore.location") {
		return
	}
	if !hasCertificate {
		properties["ssl.certificate.location"] = placeholder
	}
	if !hasKey {
		properties["ssl.key.location"] = placeholder
	}
}

// mayHavePassword reports whether the store at a suggested location may be in PKCS12 or JKS format, and not in PEM.
func (w *workload) mayHavePassword(location string) bool {
	if name, isVariable := strings.CutPrefix(location, "${env:"); isVariable {
		name = strings.TrimSuffix(name, "}")
		location = name + "=" + w.valueInPod(name)
	}
	return storeFile.matches(location) && !pemFile.matches(location)
}

// dotNetMechanisms translates the values of .NET's SaslMechanism that differ from Kafka's by more than their case.
var dotNetMechanisms = map[string]string{"ScramSha256": "SCRAM-SHA-256", "ScramSha512": "SCRAM-SHA-512"}

// propertiesFromVariables returns the client properties that the application's variables provide.
func (w *workload) propertiesFromVariables() map[string]string {
	properties := map[string]string{}
	for _, s := range w.variables(w.lenders()[0]) {
		property, _ := loginName.find(s.name)
		if property == "" || w.isForOtherCluster(s) {
			continue
		}

		value := "${env:" + s.name + "}"
		visible := w.valueInPod(s.name)
		switch {
		case property == "sasl.mechanism" && !s.hidden && !s.isSecret() && visible == s.value:
			value = cmp.Or(dotNetMechanisms[visible], visible)
		case property == "ssl.truststore.certificates" && strings.HasPrefix(visible, "/"):
			property = "ssl.truststore.location"
		case strings.HasSuffix(property, ".location") && strings.HasPrefix(visible, "file:"):
			// Spring takes a URL where Kafka takes a path.
			value = strings.TrimPrefix(visible, "file:")
		}
		properties[property] = value
	}
	return properties
}

// isForOtherCluster reports whether a setting is named after the address of another cluster.
func (w *workload) isForOtherCluster(s *setting) bool {
	addresses := filter(w.ownAddresses(), func(m *mention) bool { return m.cluster != noCluster })
	return commonCluster(closestTo(&mention{setting: s}, addresses)) == otherCluster
}

// noteSecurity warns if the sidecar may need a login, or if the application's protocol must be changed by hand.
func (w *workload) noteSecurity() {
	protocols := w.upstreamProtocols()
	switch {
	case w.Login.File == "":
		if hint := w.findSecurityHint(); hint != "" {
			w.warn("Kafka may need TLS or a login (%s). If so, pass --upstream-config FILE: "+
				"%s.", hint, phrase.SeeHelp("manifest", "docs/guides/logins.md#on-kubernetes"))
		}
		return
	case !w.Login.MayUseTLS() && w.showsTLS():
		w.warn("Kafka seems to need TLS, but %s does not use it. Check its security.protocol.",
			w.Login.File)
	}

	wanted := "PLAINTEXT, without TLS or a login"
	if w.checksACLs {
		wanted = "SASL_PLAINTEXT, without TLS"
	}
	mustChange := w.Login.MayUseTLS() || w.Login.Mechanism == "GSSAPI"
	manual := filter(protocols, func(m *mention) bool {
		if m.setting.hidden {
			return mustChange
		}
		return w.isOutdated(m) && !slices.Contains(w.changes(), m)
	})
	isStated := slices.ContainsFunc(protocols, func(m *mention) bool { return m.partOf == nil })
	switch {
	case len(manual) > 0:
		w.warn("change the application's security protocol by hand to %s, together with its address:\n%s",
			wanted, listMentions(manual))
	case mustChange && !isStated:
		w.warn("the application's security protocol is not in the input. Before you apply this, "+
			"change it by hand to %s, or the application cannot connect to the sidecar.", wanted)
	}
}

// findSecurityHint returns a weak sign that the upstream cluster is secured, or "".
func (w *workload) findSecurityHint() string {
	for _, seed := range w.Upstream {
		if likelyTLSAddress.matches(seed) {
			return "the port of " + cmp.Or(w.upstreamFrom.String(), seed)
		}
	}
	for _, container := range w.containers() {
		for _, s := range w.settingsOf(container) {
			hidesProtocol := s.hidden && protocolName.matches(s.name)
			isHint := hidesProtocol || securityHint.matches(s.name+"="+s.value)
			if isHint && !strings.EqualFold(s.value, "false") && !w.isForOtherCluster(s) {
				return s.String()
			}
		}
	}
	return ""
}
