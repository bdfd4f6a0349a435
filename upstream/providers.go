package upstream

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
)

// variablePattern is ${PROVIDER:KEY} or ${PROVIDER:PATH:KEY}, as Kafka's ConfigTransformer finds it.
var variablePattern = regexp.MustCompile(`\$\{([^}]*?):(([^}]*?):)?([^}]*?)\}`)

// expandVariables replaces the variables of a value by config.providers (KIP-297, KIP-421). Those of an unnamed provider stay as text.
// Unlike Kafka: variables missing in a provider are errors, since no real password is "${env:PASSWORD}".
func (c *clientConfig) expandVariables(value string) (string, error) {
	var failed error
	resolved := variablePattern.ReplaceAllStringFunc(value, func(text string) string {
		parts := variablePattern.FindStringSubmatch(text)
		found, err := c.lookupVariable(parts[1], parts[3], parts[4])
		if errors.Is(err, errNoProvider) {
			return text
		}
		if err != nil && failed == nil {
			failed = fmt.Errorf("%s: %w", text, err)
		}
		return found
	})
	return resolved, failed
}

var errNoProvider = errors.New("config.providers does not name it")

// lookupVariable asks the provider of that name.
func (c *clientConfig) lookupVariable(provider, path, key string) (string, error) {
	named := false
	for name := range strings.SplitSeq(c.values["config.providers"], ",") {
		named = named || strings.TrimSpace(name) == provider
	}
	settings := "config.providers." + provider
	class := strings.TrimSpace(c.values[settings+".class"])
	if !named || class == "" {
		return "", errNoProvider
	}
	switch class[strings.LastIndexByte(class, '.')+1:] {
	case "EnvVarConfigProvider":
		return lookupEnv(path, key, c.values[settings+".param.allowlist.pattern"])
	case "FileConfigProvider", "DirectoryConfigProvider":
		path, err := c.resolveAllowedPath(path, settings+".param.allowed.paths")
		if err != nil {
			return "", err
		}
		if strings.HasSuffix(class, "DirectoryConfigProvider") {
			return c.readSecretFile(path, key)
		}
		return c.readProperty(path, key)
	}
	return "", fmt.Errorf("%s.class is %s: the sidecar knows EnvVarConfigProvider, FileConfigProvider and DirectoryConfigProvider", settings, class)
}

func lookupEnv(path, name, pattern string) (string, error) {
	if path != "" {
		return "", errors.New("an environment variable has no path: it is ${env:NAME}")
	}
	if pattern != "" {
		allowed, err := regexp.Compile(`^(?:` + pattern + `)$`)
		if err != nil {
			return "", fmt.Errorf("allowlist.pattern: %w", err)
		}
		if !allowed.MatchString(name) {
			return "", fmt.Errorf("allowlist.pattern does not allow the environment variable %s", name)
		}
	}
	value, set := os.LookupEnv(name)
	if !set {
		return "", fmt.Errorf("the environment variable %s is not set where the sidecar runs", name)
	}
	return value, nil
}

// resolveAllowedPath resolves a path, if that is in one of allowed.paths.
func (c *clientConfig) resolveAllowedPath(path, setting string) (string, error) {
	if path == "" {
		return "", errors.New("it has no path: it is ${file:/PATH:KEY}")
	}
	c.recordPath(path)
	path = c.resolvePath(path)
	if c.values[setting] == "" {
		return path, nil
	}
	target, err := filepath.EvalSymlinks(path)
	if err != nil {
		return "", err
	}
	for parent := range strings.SplitSeq(c.values[setting], ",") {
		parent, err := filepath.EvalSymlinks(strings.TrimSpace(parent))
		if err != nil {
			return "", fmt.Errorf("%s: %w", setting, err)
		}
		if within, err := filepath.Rel(parent, target); err == nil && filepath.IsLocal(within) {
			return target, nil
		}
	}
	return "", fmt.Errorf("%s does not allow %s", setting, path)
}

// readProperty is one in another properties file.
func (c *clientConfig) readProperty(path, key string) (string, error) {
	text, err := c.readFile(path)
	if err != nil {
		return "", err
	}
	others, err := parseProperties(text)
	if err != nil {
		return "", fmt.Errorf("%s: %w", path, err)
	}
	value, found := others[key]
	if !found {
		return "", fmt.Errorf("%s has no %s", path, key)
	}
	return value, nil
}

// readSecretFile is the content of a file in a folder. Unlike Kafka: without the final line end, which most editors add.
func (c *clientConfig) readSecretFile(folder, name string) (string, error) {
	if name != filepath.Base(name) {
		return "", fmt.Errorf("%s is not the name of a file in %s", name, folder)
	}
	text, err := c.readFile(filepath.Join(folder, name))
	return strings.TrimRight(decodeText(text), "\r\n"), err
}
