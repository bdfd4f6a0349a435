package auth

import (
	"cmp"
	"crypto/sha256"
	"fmt"
	"hash"
	"path/filepath"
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

	secretVariables []string // see Config.SecretVariables
}

// readCredentials reads a properties file and the files that it refers to.
func readCredentials(path string) (*credentials, error) {
	c := &clientConfig{dir: filepath.Dir(path), digest: sha256.New()}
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
	protocol := strings.ToUpper(cmp.Or(c.get("security.protocol"), "PLAINTEXT"))
	err := checkProtocol(protocol)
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

func checkProtocol(protocol string) error {
	protocols := []string{"PLAINTEXT", "SSL", "SASL_PLAINTEXT", "SASL_SSL"}
	if !slices.Contains(protocols, protocol) {
		return fmt.Errorf("security.protocol is %q: must be one of %s", protocol, strings.Join(protocols, ", "))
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
