// Package checks implements 'doctor', which checks what a sidecar needs to run, and 'adopt --check', which checks
// whether one group can migrate to the sidecars. Neither changes anything.
package checks
