// Package acl decides what a client may do under --client-acls upstream. It has no rules of its own: it asks the
// upstream cluster wherever Kafka's KafkaApis would ask its authorizer.
//
// Only administrators may list ACLs, and only a group's coordinator reports its authorized operations. But every broker
// checks ACLs before it looks for the coordinator. So the proxy sends a [Probe], a request that changes nothing, on
// the client's own upstream connection, and the error code tells whether the client has a [Permission].
//
// A [Check] authorizes one request. It treats unknown permissions as granted and collects probes for them, so its
// result is valid only when no probes are left:
//
//	for {
//		plan := check.Request(req)
//		if check.Complete() {
//			return plan
//		}
//		// send check.Probes(), and pass their results to check.Record
//	}
//
// The request table in coordinator/api lists the permission that each request requires. requests.go and configs.go say
// where a denial appears in the response, and responses.go hides what the client may not describe.
//
// The package does no I/O and reads no clock. Nothing in it is safe for concurrent use.
package acl
