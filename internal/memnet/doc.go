// Package memnet is a network in memory, for tests that run under testing/synctest.
//
// A [Network] has hosts. Each [Host] has one address in 10.0.0.0/8 and a loopback interface of its own, so every host
// can use the default ports. Hosts have streams ("tcp"), packets ("udp") and names, with the address types and errors
// of package net. A [Link] cuts, delays or refuses the traffic from one host to another. Hosts also have a transport
// for memberlist ([Host.ListenGossip]), whose own needs real sockets.
//
// Writes are buffered, as on a socket. That matters in a bubble: its clock stops while a goroutine waits for a mutex,
// and code may hold one during a write.
//
// Unlike TCP, a stream has no keep-alive and never gives up on a cut link. Closing it with unread data gives the peer
// an EOF, not a reset. It has no file descriptor, so tests of splice and of socket options need real sockets.
package memnet
