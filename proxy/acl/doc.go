// Package acl decides what a client may do under --client-acls upstream. It has no rules of its own: it applies the
// upstream cluster's answers in the places where Kafka's KafkaApis applies its authorizer's.
//
// Only administrators may list ACLs, and only a group's coordinator reports its authorized operations. But every broker
// checks ACLs before it looks for the coordinator. So the proxy sends a [Question], a request that changes nothing, on
// the client's own upstream connection, and the error code tells whether the client has a [Permission].
//
// A [Check] decides one request. It assumes the permissions that it does not know yet and collects them, so its result
// counts only once it has no questions left:
//
//	for {
//		plan := check.Request(req)
//		if check.Complete() {
//			return plan
//		}
//		// send check.Questions(), and pass their answers to check.Learn
//	}
//
// The permission that a request requires is a column of its row in coordinator/api. requests.go and configs.go say
// where a denial appears in the response, and responses.go hides what the client may not describe.
//
// The package does no I/O and reads no clock. Nothing in it is safe for concurrent use.
package acl
