// Package rig has the fixtures and checks that the end-to-end test packages share. It builds on package lab, fails the
// test on an error, and stops what it has started when the test ends.
//
// A typical test calls t.Parallel, gets a broker from [SharedKafka], starts a sidecar with [StartSidecar] or several
// with [StartCluster], and runs one of these loads:
//
//   - [Group] checks that real consumers read each record once. [TrackedGroup] also checks that no partition has two
//     owners, and [SteadyGroup] that there is no rebalance.
//   - [CopyGroup] copies a topic in transactions.
//   - [LiveGroup] reads a constant flow of records during seeks and pauses.
//   - [Committer] commits in a loop, and [History] checks that commits and fetches are linearizable.
//   - [RawConn] sends single requests.
//
// The tests of a package share the broker, so each needs its own topic and group names.
package rig
