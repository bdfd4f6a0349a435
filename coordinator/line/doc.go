// Package line has the coordinator's requests, and keeps those of a session in order while the first one waits: for the upstream,
// for the log, or for some time. The loop and the router share it; all of it belongs to the loop's goroutine.
//
// A function that lets a request wait takes the later requests of its session as behind. Its continuation gets them all back as
// queue, the waiting one first, unless the activation has ended meanwhile: then [Lines.GiveBack] has answered them.
package line
