// Package sidecars is the client of the commands that sidecars serve. It alone knows how they travel, and turns each
// response into a value or a typed error.
//
// A command is a group setting in an IncrementalAlterConfigs request, and its result is in the response's error message
// (tunnel.go). [Connect] finds the cluster from one address, and never mixes two clusters (connect.go). That address may
// also be a broker's, which [Client.Identify] finds out (server.go).
//
//   - Views are read-only reports, from either port of a sidecar (view.go).
//   - Control commands seek, pause or resume a running group, or add an event to it (control.go). They bring the offsets
//     that the sidecars have found for partitions without one (starts.go).
//   - Migrations change a group's owner (owners.go).
//
// If a sidecar's ports are only partly forwarded, errors name the missing ones (portforward.go).
package sidecars
