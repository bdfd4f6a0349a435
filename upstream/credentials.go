package upstream

import (
	"cmp"
	"crypto/sha256"
	"fmt"
	"hash"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

// clientConfig is the configuration of a Kafka client, in the names of the Java client or of librdkafka, if they differ.
type clientConfig struct {
	values map[string]string
	dir    string    // relative paths start here
	digest hash.Hash // of all files
	paths  []string  // files and folders
	err    error     // the first value that was unreadable
}

// readCredentials reads a properties file and the files that it names.
func readCredentials(path string) (*credentials, error) {
	c := &clientConfig{dir: filepath.Dir(path), digest: sha256.New()}
	text, err := c.readFile(filepath.Base(path))
	if err != nil {
		return nil, err
	}
	if c.values, err = parseProperties(text); err != nil {
		return nil, err
	}
	now, err := parseCredentials(c)
	if err = cmp.Or(c.err, err); err != nil {
		return nil, err
	}
	now.sum, now.files = [sha256.Size]byte(c.digest.Sum(nil)), c.paths
	return now, nil
}

// parseCredentials understands security.protocol (PLAINTEXT, SSL, SASL_PLAINTEXT, SASL_SSL), certificates (see tls), and names and
// passwords (see login). It ignores the rest of the file.
func parseCredentials(c *clientConfig) (*credentials, error) {
	now := new(credentials)
	protocol := strings.ToUpper(cmp.Or(c.get("security.protocol"), "PLAINTEXT"))
	var err error
	switch protocol {
	case "PLAINTEXT", "SASL_PLAINTEXT":
	case "SSL", "SASL_SSL":
		if now.tls, err = c.tlsConfig(); err != nil {
			return nil, err
		}
		now.verifyMode = c.verifyMode()
	default:
		return nil, fmt.Errorf("security.protocol is %q: it is one of PLAINTEXT, SSL, SASL_PLAINTEXT, SASL_SSL", protocol)
	}
	if strings.HasPrefix(protocol, "SASL_") {
		err = c.loadSASL(now)
	}
	return now, err
}

// get returns the first of these that is set, without surrounding spaces.
func (c *clientConfig) get(keys ...string) string {
	for _, key := range keys {
		if v := strings.TrimSpace(c.getUntrimmed(key)); v != "" {
			return v
		}
	}
	return ""
}

// getUntrimmed returns a value with its spaces, which count in a password, and with its variables replaced.
func (c *clientConfig) getUntrimmed(key string) string {
	value, err := c.expandVariables(c.values[key])
	if err != nil && c.err == nil {
		c.err = fmt.Errorf("%s: %w", key, err)
	}
	return value
}

// resolvePath resolves a path: relative ones start at the properties file.
func (c *clientConfig) resolvePath(path string) string {
	if filepath.IsAbs(path) {
		return path
	}
	return filepath.Join(c.dir, path)
}

// recordPath keeps a path that the configuration names, for [Security.Files].
func (c *clientConfig) recordPath(path string) {
	if path = c.resolvePath(path); !slices.Contains(c.paths, path) {
		c.paths = append(c.paths, path)
	}
}

// readFile reads a file, and includes it in the comparison with earlier contents.
func (c *clientConfig) readFile(path string) ([]byte, error) {
	text, err := os.ReadFile(c.resolvePath(path))
	c.digest.Write(text)
	return text, err
}
