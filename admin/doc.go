// Package admin implements the sidecar's two HTTP servers, and the client that the CLI uses to call them (client.go).
//
// The health server (/startup, /livez, /readyz, /metrics) is read-only and may listen on any address. The admin server
// (/status, /members, /groups, /debug/pprof and others) is for loopback only. It also requires a loopback Host header,
// which defeats DNS rebinding. Routes that change state (/handover, /shutdown, /trace, /quitquitquit) require POST,
// reject cross-origin browser requests, and are logged.
//
// A browser that opens the admin server gets the dashboard, which is served from the web directory without a build
// step. The dashboard receives updates from an event stream (/live) and fetches single groups like any other client
// (/groups/G, /lag/G). Nothing is polled while no dashboard is visible.
//
// Health checks must not cause an outage. /readyz depends only on the client listeners. The upstream cluster and the
// other sidecars appear as informational checks, unless --strict-ready is set. /readyz?joined also fails until the
// sidecar has been part of its cluster once, and /readyz?consumers until a client has also been a member of a group.
// /livez fails only if the process is unresponsive. /livez?consumers is for the application's container instead (package
// coordinator/liveness).
//
// The package gets its data from the callbacks in [Probe] and caches only the dashboard feeds. Each server runs one
// goroutine until Close, plus net/http's goroutines for at most [MaxConnections] connections. At most one liveness
// check runs at a time.
package admin
