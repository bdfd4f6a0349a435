// Package checks implements 'doctor', which checks what a sidecar needs to run, and 'adopt --check', which checks
// whether one group can migrate to the sidecars. Neither changes anything. They share the checks of the upstream
// cluster's version and ACLs (upstream.go), and take missing settings from a running sidecar (running.go).
package checks
