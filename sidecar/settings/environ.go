package settings

import (
	"slices"
	"strings"
)

// ChildEnviron returns environ without the sidecar's settings, and without the variables from which its login takes
// secrets. The settings that are no secrets go too, because they are not valid without the others.
func (c *Config) ChildEnviron(environ []string) []string {
	withheld := append([]string{"OFFSET_SIDECAR_CONFIG"}, c.Upstream.Security.SecretVariables()...)
	for i := range All {
		withheld = append(withheld, All[i].Env())
	}

	return slices.DeleteFunc(slices.Clone(environ), func(variable string) bool {
		name, _, _ := strings.Cut(variable, "=")
		return slices.Contains(withheld, name)
	})
}
