package auth

import (
	"regexp"
	"strings"
)

// secretProperty matches the properties, and Strimzi's options, whose values are secrets rather than names or paths.
var secretProperty = regexp.MustCompile(`(password|passphrase|secret|token|assertion|jaas\.config|\.key|\.key\.pem)$`)

// SecretVariables returns the names of the environment variables from which the login takes a secret.
func (c *Config) SecretVariables() []string {
	if c == nil {
		return nil
	}
	return c.current().secretVariables
}

// findSecretVariables records the variables in the properties that hold secrets, whether or not the login uses them.
func (c *clientConfig) findSecretVariables() {
	for key, value := range c.values {
		if !secretProperty.MatchString(key) {
			continue
		}
		for _, variable := range variablePattern.FindAllStringSubmatch(value, -1) {
			if simpleName(c.providerClass(variable[1])) == "EnvVarConfigProvider" {
				c.secretVariables = append(c.secretVariables, variable[4])
			}
		}
	}
}

// noteStrimziOption records the variables that can set one of Strimzi's options, if that is a secret.
func (c *clientConfig) noteStrimziOption(key string) {
	if secretProperty.MatchString(key) {
		c.secretVariables = append(c.secretVariables, strimziVariables(key)...)
	}
}

// strimziVariables returns the variables that can set an option, such as OAUTH_CLIENT_ID and oauth.client.id.
func strimziVariables(key string) []string {
	return []string{strings.ToUpper(strings.ReplaceAll(key, ".", "_")), key}
}
