package auth

import (
	"cmp"
	"crypto/sha256"
	"fmt"
	"hash"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/offset-sidecar/offset-sidecar/internal/input"
)

// clientConfig is a parsed Kafka client properties file. Both the Java client's and librdkafka's keys are accepted.
type clientConfig struct {
	values map[string]string
	dir    string    // base of relative paths
	digest hash.Hash // over all files read, to detect changes
	paths  []string  // files and directories that the properties refer to
	err    error     // first error from expanding a value

	// lookupEnv finds the variables that a login handler reads by itself.
	lookupEnv func(name string) (value string, isSet bool)
	// isOutline is set if the files that the properties name are on another machine, and values may be Unknown.
	isOutline bool

	secretVariables []string // see Config.SecretVariables
}

// readCredentials reads a properties file and the files that it refers to.
func readCredentials(path string) (*credentials, error) {
	c := &clientConfig{dir: filepath.Dir(path), digest: sha256.New(), lookupEnv: os.LookupEnv}
	text, err := c.readFile(filepath.Base(path))
	if err != nil {
		return nil, err
	}
	if c.values, err = parseProperties(text); err != nil {
		return nil, err
	}
	creds, err := parseCredentials(c)
	if err = cmp.Or(c.err, err); err != nil {
		return nil, err
	}
	creds.digest, creds.files = [sha256.Size]byte(c.digest.Sum(nil)), c.paths
	c.findSecretVariables()
	creds.secretVariables = c.secretVariables
	return creds, nil
}

// parseCredentials interprets security.protocol (PLAINTEXT, SSL, SASL_PLAINTEXT or SASL_SSL), the TLS settings (see
// tlsConfig) and the SASL settings (see loadSASL). Other properties are ignored.
func parseCredentials(c *clientConfig) (*credentials, error) {
	creds := new(credentials)
	protocol := strings.ToUpper(c.get("security.protocol"))
	err := c.checkProtocol(protocol)
	if err != nil {
		return nil, err
	}
	if strings.HasSuffix(protocol, "SSL") {
		if creds.tls, err = c.tlsConfig(); err != nil {
			return nil, err
		}
		creds.verifyMode = c.verifyMode()
	}
	if strings.HasPrefix(protocol, "SASL_") {
		err = c.loadSASL(creds)
	}
	return creds, err
}

// checkProtocol checks the value of security.protocol. Without one, the connection is plaintext.
func (c *clientConfig) checkProtocol(protocol string) error {
	if protocol == "" {
		return c.rejectIgnoredSettings()
	}
	protocols := []string{"PLAINTEXT", "SSL", "SASL_PLAINTEXT", "SASL_SSL"}
	if !slices.Contains(protocols, protocol) {
		return fmt.Errorf("security.protocol is %q: must be one of %s", protocol, strings.Join(protocols, ", "))
	}
	return nil
}

// foreignKey matches a key that shows a login, with the prefix of a framework, or in another spelling such as
// KAFKA_SASL_MECHANISM. Keys with ssl in them do not count, because a web server or a schema registry has them too.
var foreignKey = regexp.MustCompile(`(?i)^(.*?)(security.?protocol|sasl.?mechanisms?|sasl.?jaas.?config)\W?$`)

// rejectIgnoredSettings returns an error if a file without security.protocol asks for TLS or a login.
//
// Unlike Kafka: its clients ignore those settings, and then wait for a broker that does not understand them.
func (c *clientConfig) rejectIgnoredSettings() error {
	const plaintextHint = "For neither TLS nor a login, add security.protocol=PLAINTEXT"
	var ownKey string
	for _, key := range slices.Sorted(maps.Keys(c.values)) {
		value := strings.TrimSpace(c.values[key])
		parts := foreignKey.FindStringSubmatch(key)
		switch {
		case value == "" || strings.EqualFold(value, "PLAINTEXT"):
		case strings.HasPrefix(key, "sasl.") || strings.HasPrefix(key, "ssl."):
			ownKey = cmp.Or(ownKey, key)
		case parts != nil && strings.HasSuffix(parts[1], "."):
			return fmt.Errorf("security.protocol is missing, and %s is not read: copy the settings for Kafka "+
				"into a file of their own, without the prefix %q. %s", key, parts[1], plaintextHint)
		case parts != nil:
			return fmt.Errorf("security.protocol is missing, and %s is not read: write lines with Kafka's own keys, "+
				"such as security.protocol=SASL_SSL and sasl.mechanism=PLAIN. %s", key, plaintextHint)
		}
	}
	if ownKey != "" {
		return fmt.Errorf("security.protocol is missing, so %s would be ignored: "+
			"set it to SSL, SASL_SSL or SASL_PLAINTEXT. %s", ownKey, plaintextHint)
	}
	return nil
}

// get returns the value of the first key that is set, with surrounding whitespace removed.
func (c *clientConfig) get(keys ...string) string {
	for _, key := range keys {
		if v := strings.TrimSpace(c.getUntrimmed(key)); v != "" {
			return v
		}
	}
	return ""
}

// getUntrimmed returns the value of key with variables expanded. It keeps whitespace, which is significant in
// passwords.
func (c *clientConfig) getUntrimmed(key string) string {
	value, err := c.expandVariables(c.values[key])
	if err != nil && c.err == nil {
		c.err = fmt.Errorf("%s: %w", key, err)
	}
	return value
}

// resolvePath resolves a relative path against the directory of the properties file.
func (c *clientConfig) resolvePath(path string) string {
	if filepath.IsAbs(path) {
		return path
	}
	return filepath.Join(c.dir, path)
}

// recordPath adds path to the list that [Config.Files] returns.
func (c *clientConfig) recordPath(path string) {
	if path = c.resolvePath(path); !slices.Contains(c.paths, path) {
		c.paths = append(c.paths, path)
	}
}

// readFile reads a file and adds its contents to the digest.
func (c *clientConfig) readFile(path string) ([]byte, error) {
	text, err := input.Settings.ReadFile(c.resolvePath(path))
	c.digest.Write(text)
	return text, err
}
