package proxy

import (
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// Filter limits what clients may read and do. Only a backfill worker's proxy has one. Its methods are called
// concurrently.
type Filter interface {
	// Connected is called before a connection's first request, and Disconnected after its last.
	Connected()
	Disconnected()

	// Inspects reports whether requests with this API key must pass Admit.
	Inspects(key kmsg.Key) bool
	// Admit reports whether a request may follow its route. req is valid only during the call.
	Admit(req kmsg.Request) bool

	// Fetch changes a request before the broker gets it. The function that it returns changes the response, and returns
	// how long to delay it.
	Fetch(req *kmsg.FetchRequest) func(*kmsg.FetchResponse) time.Duration
}
