package manifest

import (
	"net"
	"regexp"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"
)

// mentionKind is the part of a connection to Kafka that a mention describes.
type mentionKind int

const (
	addressList mentionKind = iota
	hostOnly
	portOnly
	securityProtocol
	tlsSwitch
)

// mention is a place in a setting that may say where or how the application connects to Kafka.
type mention struct {
	kind       mentionKind
	setting    *setting
	key        string // the flag or key before it, inside the setting's value
	start, end int    // its position in that value

	addresses []string // as HOST:PORT, where PORT may be empty; nil if they cannot be read
	isBroker  bool     // whether its name says that the addresses are brokers
	scheme    string   // of the URL that the addresses are in
	choice    string   // for a protocol or switch: its value, after expanding variables
	partOf    *mention // for a protocol that is a URL's scheme: the address after it

	cluster cluster
}

func (m *mention) text() string { return m.setting.value[m.start:m.end] }

func (m *mention) isAddress() bool { return m.kind == addressList || m.kind == hostOnly }

func (m *mention) isProtocol() bool { return m.kind == securityProtocol || m.kind == tlsSwitch }

func (m *mention) isInFile() bool { return m.setting.kind == mountedFile }

// isGuess reports whether m only stands for the possibility that hidden variables have an address.
func (m *mention) isGuess() bool { return m.setting.kind == hiddenVariables }

// usesTLS reports whether a protocol turns TLS on.
func (m *mention) usesTLS() bool {
	value := strings.ToLower(m.choice)
	return strings.HasSuffix(value, "ssl") || switchedOff[value] != ""
}

// usesSASL reports whether a protocol turns SASL on.
func (m *mention) usesSASL() bool { return strings.HasPrefix(strings.ToLower(m.choice), "sasl") }

// String says where the mention is and, unless it is in a Secret, what it says.
func (m *mention) String() string {
	s := m.setting
	shown := m.text() + " "
	if s.isSecret() || s.hidden {
		shown = ""
	}

	switch {
	case m.isInFile():
		return shown + "in " + s.String()
	case m.isGuess():
		return s.String() + ": may be set from " + s.from.String()
	case s.from.name != "":
		return s.String() + ": " + shown + "from " + s.from.String()
	}
	return s.String() + ": " + m.text()
}

const (
	keySyntax      = `([\w.-]+)(?:["']?\s*=\s*|["']?:\s+|["']\s*:\s*|\s+)["'\[]*`
	addressSyntax  = `(?:\$[({][\w.-]+[)}]|\[[0-9a-fA-F:]+\]|[A-Za-z0-9][\w.-]*):(?:[0-9]{2,5}\b|\$[({][\w.-]+[)}])`
	listSyntax     = addressSyntax + `(?:\s*,\s*(?:[\w+]+://)?` + addressSyntax + `)*`
	protocolSyntax = `(?i:(?:sasl[-_]?)?(?:ssl|plaintext))`
	choiceSyntax   = `(?:` + protocolSyntax + `|(?i:true|yes|on|1))\b|\$[({][\w.-]+[)}]`
)

var (
	addressPattern  = regexp.MustCompile(addressSyntax)
	listPattern     = regexp.MustCompile(`(?:` + keySyntax + `)?(?:([\w+]+)://)?(` + listSyntax + `)`)
	protocolPattern = regexp.MustCompile(`^` + protocolSyntax + `$`)
	choicePattern   = regexp.MustCompile(`(?:^|` + keySyntax + `)(` + choiceSyntax + `)`)
	bracePattern    = regexp.MustCompile(`(?:([\w.-]+)["']?\s*[:=]?\s*)?\{|\}`)
	arraySeparator  = regexp.MustCompile(`^["']\s*,\s*["']$`)
)

// switchedOff maps the values that turn a switch on to those that turn it off.
var switchedOff = map[string]string{"true": "false", "yes": "no", "on": "off", "1": "0"}

// findMentions returns the mentions in a container's settings. Those of one setting are adjacent and in order.
func (w *workload) findMentions(container *yaml.Node) (all []*mention) {
	settings := w.settingsOf(container)
	for _, s := range settings {
		if w.upstreamFrom.include(s) {
			all = append(all, w.upstreamFrom.mention(s, settings))
			continue
		}
		if protectedName.matches(s.name) {
			continue
		}
		found := slices.Concat(findAddresses(s, settings), findProtocols(s, settings))
		if len(found) == 0 && s.kind != mountedFile {
			found = w.mentionByName(s, settings)
		}
		slices.SortFunc(found, func(a, b *mention) int { return a.start - b.start })
		all = append(all, found...)
	}
	pairHostsWithPorts(all)
	return all
}

// findAddresses returns the lists of addresses in a setting, and the protocols that they have as a scheme.
func findAddresses(s *setting, settings []*setting) (found []*mention) {
	var previous *mention
	for _, match := range listPattern.FindAllStringSubmatchIndex(s.value, -1) {
		key := submatch(s.value, match, 1)
		scheme := submatch(s.value, match, 2)
		m := &mention{kind: addressList, setting: s, key: key, scheme: scheme, start: match[6], end: match[7]}
		isUserAndPassword := strings.HasPrefix(s.value[m.end:], "@")
		if protectedName.matches(key) || isUserAndPassword {
			continue
		}

		hasBrokersName := brokersName.matches(s.name) || brokersName.matches(key)
		m.isBroker = hasBrokersName && !strings.HasPrefix(scheme, "http")
		if list := expandVariables(m.text(), settings); !strings.Contains(list, "$") {
			m.addresses = addressPattern.FindAllString(list, -1)
		}
		if previous != nil && m.continues(previous) {
			m.key = previous.key
			m.isBroker = previous.isBroker
			m.addresses = slices.Concat(previous.addresses, m.addresses)
		}
		found = append(found, m)
		previous = m

		if choice := strings.TrimPrefix(scheme, "kafka+"); protocolPattern.MatchString(choice) {
			protocol := &mention{kind: securityProtocol, setting: s, start: match[4], end: match[5], partOf: m}
			protocol.choice = choice
			found = append(found, protocol)
		}
	}
	return found
}

// continues reports whether two addresses are in one list of brokers that is not simply separated by commas.
func (m *mention) continues(previous *mention) bool {
	separator := m.setting.value[previous.end:m.start]
	isBlank := strings.Trim(separator, "; \n") == ""
	if isBlank {
		return brokersName.matches(m.setting.name)
	}
	return previous.isBroker && arraySeparator.MatchString(separator)
}

// findProtocols returns the security protocols and TLS switches in a setting.
func findProtocols(s *setting, settings []*setting) (found []*mention) {
	for _, match := range choicePattern.FindAllStringSubmatchIndex(s.value, -1) {
		m := &mention{setting: s, key: submatch(s.value, match, 1), start: match[4], end: match[5]}
		m.choice = strings.TrimSpace(expandVariables(m.text(), settings))
		name := m.key
		if nestedName.matches(name) {
			name = fullKey(s, name, match[0])
		}
		if m.text() == strings.TrimSpace(s.value) {
			name = s.name
		}

		// SSL could be the protocol of anything, but SASL_SSL is Kafka's word.
		isKafkaProtocol := m.usesSASL() && strings.HasSuffix(strings.ToLower(name), "protocol")
		isProtocol := protocolPattern.MatchString(m.choice)
		isSwitchedOn := switchedOff[strings.ToLower(m.choice)] != ""
		switch {
		case isProtocol && (isKafkaProtocol || protocolName.matches(name)):
			m.kind = securityProtocol
		case isSwitchedOn && tlsSwitchName.matches(name):
			m.kind = tlsSwitch
		default:
			continue
		}
		found = append(found, m)
	}
	return found
}

// fullKey returns the key at a position in a setting, after the keys that it is nested in if those may be Kafka's.
func fullKey(s *setting, key string, position int) string {
	before := s.value[:position]

	// Nested YAML has the first half of security.protocol on the line before.
	if strings.HasSuffix(strings.TrimSpace(before), "security:") {
		return "security." + key
	}

	var parents []string
	for _, brace := range bracePattern.FindAllStringSubmatch(before, -1) {
		if brace[0] != "}" {
			parents = append(parents, brace[1])
		} else if len(parents) > 0 {
			parents = parents[:len(parents)-1]
		}
	}

	path := strings.Join(parents, ".")
	mayBeKafka := len(scopeOf(path)) == 0 || kafkaName.matches(s.name+" "+path)
	if path == "" || !mayBeKafka {
		return key
	}
	return path + "." + key
}

// mentionByName returns a mention of a setting's whole value, if its name alone says what that value is.
func (w *workload) mentionByName(s *setting, settings []*setting) []*mention {
	m := &mention{setting: s, end: len(s.value), isBroker: true}
	value := strings.TrimSpace(expandVariables(s.value, settings))
	isWord := value != "" && !strings.Contains(value, ":")
	isListedInEnv := slices.Contains(items(s.container, "env"), s.node)
	isPlaceholder := isListedInEnv && mayBeStub(w.findSource(s.from))
	isUnreadable := s.hidden || isPlaceholder

	switch {
	case s.kind == hiddenVariables:
		m.kind = addressList
	case hostName.matches(s.name) && (isWord || isUnreadable):
		m.kind = hostOnly
		if isWord && !strings.Contains(value, "$") {
			m.addresses = []string{net.JoinHostPort(value, "")}
		}
	case portName.matches(s.name) && (isWord || isUnreadable):
		m.kind = portOnly
	case isUnreadable && brokersName.matches(s.name) && addressName.matches(s.name):
		m.kind = addressList
	case s.hidden && protocolName.matches(s.name):
		m.kind = securityProtocol
	default:
		return nil
	}
	return []*mention{m}
}

// pairHostsWithPorts completes the address of each of a container's hosts with the port that has the most similar name.
func pairHostsWithPorts(all []*mention) {
	hosts := filter(all, func(m *mention) bool { return m.kind == hostOnly })
	ports := filter(all, func(m *mention) bool { return m.kind == portOnly })
	for _, host := range hosts {
		// Without a variable for the port, KAFKA_HOST usually includes it.
		if len(ports) == 0 && host.setting.hidden {
			host.kind = addressList
		}

		own := closestTo(host, ports)
		isPortKnown := len(own) > 0 && !strings.Contains(own[0].text(), "$")
		lacksPort := host.addresses != nil && strings.HasSuffix(host.addresses[0], ":")
		if lacksPort && isPortKnown {
			host.addresses[0] += strings.TrimSpace(own[0].text())
		}
	}
}

// submatch returns the text of a group, given the result of FindStringSubmatchIndex.
func submatch(text string, match []int, group int) string {
	if match[2*group] < 0 {
		return ""
	}
	return text[match[2*group]:match[2*group+1]]
}

// filter returns the elements for which keep is true.
func filter[T any](all []T, keep func(T) bool) (kept []T) {
	for _, element := range all {
		if keep(element) {
			kept = append(kept, element)
		}
	}
	return kept
}
