// Package peertest has test doubles for code that uses the peer port: a network, an address directory and a log.
package peertest
