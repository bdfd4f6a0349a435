// Package daemon assembles and runs a sidecar. It is the only package that wires together the proxy, the coordinator
// and replication.
//
// [Open] starts the components in dependency order and [Sidecar.Close] stops them in reverse. One process may hold
// several sidecars. [Process.Serve] runs a sidecar as a process: it waits for a signal, a shutdown request or the exit
// of the child command, and then drains the clients. With --auto-recover a sidecar replaces its core, the
// part that belongs to one cluster, behind the running proxy (core.go, recover.go).
//
// The package also adapts to the process's memory and open file limits (memory.go, filelimit_linux.go), and serves the
// socket that the container image's health check uses (container.go). [ShareMemory] keeps a command that runs in a
// sidecar's container from using up its memory (commandmemory.go).
//
// It takes a finished configuration and does not parse the command line. It contains neither the embedded broker of
// 'dev' nor the operator commands. ARCHITECTURE.md lists its goroutines.
package daemon
