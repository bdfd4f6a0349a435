// Package peertest has an address directory, for tests that use the peer port without gossip.
package peertest
