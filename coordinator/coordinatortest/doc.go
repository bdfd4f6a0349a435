// Package coordinatortest provides the fakes that the tests of coordinator, mirror and router share.
//
//   - [Log] is a replicated log that the test controls.
//   - [Topics] and [Catalog] describe an upstream cluster with one topic, "orders".
//   - [Upstream] is the upstream cluster's group coordinator, with injectable faults.
//   - [Session] submits the requests of one client connection.
//   - [Sidecar] runs a coordinator and its mirror against these fakes.
//
// Unless they take a name, the helpers use the group "g". Most of them must run in a [testing/synctest] bubble.
//
// This package does not import coordinator, so that coordinator's internal tests can use it. Each test package creates
// the coordinator itself, in its harness_test.go.
package coordinatortest
