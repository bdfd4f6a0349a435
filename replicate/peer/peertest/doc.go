// Package peertest has test doubles for code that uses the peer port: a network and an address directory.
package peertest
