// Package mirror talks to the upstream group coordinator on behalf of package ownership. It makes no decisions about
// groups: it turns each [ownership.Action] into Kafka requests, and the responses into an [ownership.Result].
//
// It also keeps the sidecars' own upstream group, the lease, which shows whether a sidecar of this cluster is active.
//
//	mirror.go       the Mirror's lifecycle: activations, flushing, and the last sidecar's shutdown
//	actions.go      one function for each kind of action
//	describe.go     which member of an upstream group is this cluster's placeholder
//	placeholder.go  the requests of the placeholder member
//	lease.go        the sidecars' own group
//	marker.go       reading that group, and its id in a namespace
//	identity.go     the client id, which names a sidecar's pod
//	status.go       metrics, and the summary that 'status' and 'doctor' show
//
// Each action runs in a goroutine of its own, which ends with the response or the activation. [Mirror.Run] owns the
// goroutine of the lease.
package mirror
