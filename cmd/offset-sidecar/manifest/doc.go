// Package manifest implements 'offset-sidecar manifest', which adds a sidecar to a Kubernetes workload and prints a
// patch or the whole file.
//
// It only transforms YAML and never contacts a cluster. workload.go chooses the sidecar's settings, sidecar.tmpl holds
// the YAML that is added, and application.go finds the application's broker addresses and ports.
package manifest
