// Package sidecar has no code. Its subpackages are the server, without its command line:
//
//	daemon    opens, runs and closes a sidecar's components; start here
//	settings  the table of settings, their sources and their validation
//	recovery  decides from Kafka's lease when to bootstrap, recover or join another cluster
//	status    the status of a sidecar and of its cluster, as the daemon serves it and the commands print it
//	identify  finds out what listens at an address, for an error message
//	exit      the exit codes
package sidecar
