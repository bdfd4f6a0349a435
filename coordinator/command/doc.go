// Package command encodes operators' commands to the sidecars: migrations, live seeks and pauses. Each is an
// IncrementalAlterConfigs request for a group, so it needs no port, login or forwarding of its own. The CLI sends it,
// the proxy routes and authorizes it, and package router executes it.
package command
