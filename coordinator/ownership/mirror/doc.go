// Package mirror talks to the upstream group coordinator on behalf of package ownership. It makes no decisions about
// groups: it turns each [ownership.Action] into Kafka requests, and the responses into an [ownership.Result].
//
// It also keeps the sidecars' own upstream group, the lease, which shows whether a sidecar of this cluster is active.
//
//	mirror.go        the Mirror, and how an action starts
//	activation.go    following the coordinator's activations
//	release.go       the last sidecar releases all groups as it stops
//	status.go        metrics, and the summary that 'status' and 'doctor' show
//
//	actions.go       one function for each kind of action; also read.go, stable.go, join.go, configs.go and pauses.go
//	placeholder.go   the placeholder member, and its requests once it has joined
//	describe.go      which member of an upstream group is this cluster's placeholder
//	identity.go      the client id, which names a sidecar's pod
//	probes.go        what the upstream cluster supports
//
//	lease.go         taking, renewing and giving up the lease
//	leaseerrors.go   what follows when that fails
//	newcluster.go    a new cluster waits for the lease
//	marker.go        reading the sidecars' own group, and its id in a namespace
//	markerwriter.go  writing its offset, the marker
//	owntopic.go      the topic that the marker and the saved pauses name
//	rivals.go        other sidecar clusters with the same name
//	findings.go      what the actions need to know about them
//
// Each action runs in a goroutine of its own, which ends with the response or the activation. [Mirror.Run] owns the
// goroutine of the lease.
package mirror
