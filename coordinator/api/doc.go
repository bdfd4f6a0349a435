// Package api describes each request that a group coordinator handles, whether in the sidecars or upstream: which
// groups and topics it refers to, where its response carries errors, what it changes, which permission it requires,
// and how it is served. Code that handles group requests generically uses this package instead of a type switch.
// Package group executes the requests.
//
// rows.go is the table of requests, api.go has the functions that query it, and list.go splits requests that list
// several groups. snapshot.go has the topic data that the upstream client passes to the coordinator, and upstream.go
// that client's interface and errors. view.go has the requests for reports.
//
// ARCHITECTURE.md lists the steps for adding a request.
package api
