// Package queue defines the coordinator's [Request] and keeps a session's requests in order while the first one waits
// for the upstream cluster, the log or a timer. The event loop and the router share it, and use it only on the event
// loop's goroutine.
//
// A function that makes a request wait takes the session's later requests as its behind parameter. The continuation
// receives all of them as requests, starting with the one that waited. If the activation ends first, the continuation
// is not called and the requests fail with [ErrInactive].
package queue
