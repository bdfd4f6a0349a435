// Package queue defines the coordinator's [Request] and keeps a session's requests in order while the first one waits
// for the upstream cluster, the log or a timer. The event loop and the router share it, and use it only on the event
// loop's goroutine.
//
// Every request enters through [Sessions.Submit], which passes it to the handler. The handler either finishes with the
// request or makes it wait, with [Sessions.Await], [Sessions.RunAsync], [Sessions.Delay], [Sessions.Park] or
// [Queue.Wait]. When the wait ends its continuation runs, and then this package passes the session's later requests to
// the handler, until one of them waits again. A continuation that wants its request handled again submits it.
//
// If the activation ends first, the continuation is not called and the requests fail with [ErrInactive].
package queue
