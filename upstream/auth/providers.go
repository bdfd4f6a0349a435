package auth

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"

	"github.com/offset-sidecar/offset-sidecar/internal/input"
)

// variablePattern matches ${PROVIDER:KEY} and ${PROVIDER:PATH:KEY}, like Kafka's ConfigTransformer.
var variablePattern = regexp.MustCompile(`\$\{([^}]*?):(([^}]*?):)?([^}]*?)\}`)

// expandVariables replaces the variables in value using config.providers (KIP-297, KIP-421). Variables of undeclared
// providers are left as they are.
//
// Unlike Kafka: a variable that its provider cannot resolve is an error, because "${env:PASSWORD}" is never the
// intended password.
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

var errNoProvider = errors.New("provider is not listed in config.providers")

// lookupVariable returns the value of a variable from the named config provider.
func (c *clientConfig) lookupVariable(provider, path, key string) (string, error) {
	settings := "config.providers." + provider
	class := c.providerClass(provider)
	if class == "" {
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
	return "", unsupportedProvider(provider, class)
}

// providerClass returns the class of a provider, or "" if config.providers does not list it.
func (c *clientConfig) providerClass(provider string) string {
	for name := range strings.SplitSeq(c.values["config.providers"], ",") {
		if strings.TrimSpace(name) == provider {
			return strings.TrimSpace(c.values["config.providers."+provider+".class"])
		}
	}
	return ""
}

func unsupportedProvider(provider, class string) error {
	return fmt.Errorf("config.providers.%s.class is %s, which is not supported: "+
		"use EnvVarConfigProvider, FileConfigProvider or DirectoryConfigProvider", provider, class)
}

func lookupEnv(path, name, pattern string) (string, error) {
	if path != "" {
		return "", errors.New("an environment variable takes no path: write ${env:NAME}")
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
		return "", fmt.Errorf("the environment variable %s is not set in the sidecar's environment", name)
	}
	return value, nil
}

// resolveAllowedPath resolves path and checks it against the provider's allowed.paths, if that is set.
func (c *clientConfig) resolveAllowedPath(path, setting string) (string, error) {
	if path == "" {
		return "", errors.New("the path is missing: write ${file:/PATH:KEY}")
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

// readProperty returns the value of key in another properties file.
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
		return "", fmt.Errorf("%s has no property %s", path, key)
	}
	return value, nil
}

// readSecretFile returns the contents of a file in a directory. Unlike Kafka: it strips the trailing newline that most
// editors add.
func (c *clientConfig) readSecretFile(dir, name string) (string, error) {
	if name != filepath.Base(name) {
		return "", fmt.Errorf("%s is not the name of a file in %s", name, dir)
	}
	text, err := c.readFile(filepath.Join(dir, name))
	return strings.TrimRight(input.Decode(text), "\r\n"), err
}
