package remote

import "github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/subcommand"

// AddressArgs returns the flags that make a suggested command reach the same cluster.
func AddressArgs(c *subcommand.Invocation) []string {
	return SetFlags(c, "config", "admin", "bootstrap", "command-config")
}

// SetFlags returns those of the named flags that are set, with their values.
func SetFlags(c *subcommand.Invocation, names ...string) (args []string) {
	for _, name := range names {
		if c.IsSet(name) {
			args = append(args, "--"+name, c.String(name))
		}
	}
	return args
}

// ExecuteArgs returns the flags that execute a suggested command in the same cluster and manner as c.
func ExecuteArgs(c *subcommand.Invocation) []string {
	if c.Bool("live") {
		return append(AddressArgs(c), "--live", "--execute")
	}
	return append(AddressArgs(c), "--execute")
}
