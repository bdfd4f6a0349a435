// Package api has a row for each request that a group's coordinator answers, here or at the upstream: its groups and topics, the shape
// of its answers, the errors in them, what it changes, and how the coordinator serves it. Whoever needs to know something of all
// requests asks here; what a request does is the group package's.
//
// rows.go is the table, api.go the questions to it, list.go what requests for several groups have in common.
// snapshot.go has what the upstream client tells the coordinator about a topic.
//
// ARCHITECTURE.md lists the places of a new request.
package api
