// Package peer implements the peer port, the TCP port on which sidecars connect to each other. It authenticates each
// connection and passes it to the Handler for its Kind: raft, forwarded requests or status. It does not interpret what
// is sent afterwards.
//
// Peers are dialed by node ID. Config.Resolve supplies the current address, and the handshake verifies that the
// expected node is still there.
//
// # Handshake
//
//  1. Mutual TLS, if certificates are configured. Both must be signed by the CA for the DNS name node.<cluster>.
//  2. An exchange of nonces, if a join token is configured. The next two messages then carry an HMAC that proves
//     knowledge of the token. The dialer proves it first.
//  3. The hello: protocol version, Kind, the dialer's Identity and the node that it expects to reach.
//  4. The response, which accepts the connection or gives the reason for rejecting it.
//
// With neither certificates nor a token, only loopback peers are allowed, unless Security.Insecure is set. The byte
// layout is in docs/internals/formats.md.
//
// # Limits and goroutines
//
// Incoming connections and pending handshakes are both limited. When all handshake slots are taken, the oldest slow
// handshake is closed, so idle connections cannot lock out real peers.
//
// A Port runs one accept loop and one goroutine per incoming connection, which performs the handshake and then runs the
// Handler. Close waits for the loop and the handshakes, and closes all incoming connections.
package peer
