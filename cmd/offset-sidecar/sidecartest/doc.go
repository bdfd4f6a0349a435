// Package sidecartest runs the program inside a test: single commands ([Program.Start]), and whole clusters of sidecars
// with their brokers ([Program.StartCluster]).
//
// Inside memnet.Test, everything uses the test's fake network and clock. Data directories are always real.
package sidecartest
