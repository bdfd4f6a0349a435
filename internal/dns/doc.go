// Package dns keeps a slow name server from failing connections. If the first server in resolv.conf is down, each
// lookup takes 5 s, which is more than most time limits for a connection or a request.
//
// Every [Resolver.Dial] looks its host up, with two rules:
//
//   - The first lookup of a name does not count against the limits of [WithTimeout].
//   - If a later lookup is slow, or fails without saying that the name does not exist, the previous result is used.
//
// A lookup continues when its caller gives up, so a caller with an ordinary deadline succeeds when it retries.
package dns
