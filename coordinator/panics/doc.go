// Package panics turns a panic into an error, so that a broken invariant in the coordinator does not crash the process
// that also carries the clients' data. Package coordinator describes what happens next.
package panics
