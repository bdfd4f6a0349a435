// Package local implements the subcommands that address one sidecar rather than its cluster. They use its HTTP ports,
// except for 'recover', which uses the data directory of a stopped sidecar.
package local
