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
//  2. An exchange of nonces, if a join token is configured, followed by TLS unless step 1 has started it. The next two
//     messages then carry an HMAC that proves knowledge of the token. The dialer proves it first.
//  3. The hello: protocol version, Kind, the dialer's Identity and the node that it expects to reach.
//  4. The response, which accepts the connection or gives the reason for rejecting it.
//
// With neither certificates nor a token, only loopback peers are allowed, unless Security.Insecure is set. The byte
// layout is in docs/internals/formats.md.
//
// # Encryption with a join token
//
// Package crypto/tls has no external pre-shared keys, so the token cannot key the session. Instead the sidecars run TLS
// 1.3 with a throwaway certificate that nobody verifies, and each proof covers the session's tls-exporter channel
// binding (RFC 9266), as in SCRAM-SHA-256-PLUS. Whoever terminates TLS on the path has a different session with each
// side, so the proofs that it relays fail, and nothing follows the hello. A token that leaks later does not decrypt
// recorded connections. The token must be hard to guess: an impostor that is dialed can test guesses against the
// dialer's proof, as anyone can against a recorded gossip packet.
//
// Both nonces start with a marker that announces TLS. A peer without it is rejected.
//
// # Limits and goroutines
//
// Incoming connections and pending handshakes are both limited. When all handshake slots are taken, the oldest slow
// handshake is closed, so idle connections cannot lock out real peers.
//
// A Port runs one accept loop and one goroutine per incoming connection, which performs the handshake and then runs the
// Handler. Close waits for the loop and the handshakes, and closes all incoming connections.
package peer
