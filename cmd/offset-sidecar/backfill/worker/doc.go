// Package worker implements the 'worker' subcommands, which run one part of a backfill beside a private sidecar.
//
// That sidecar starts empty, has no peers, and shares no group with the upstream cluster (settings.go). Its proxy shows
// the application's requests to the rules in package part (package filter), and one loop shows them the group
// (attempt.go) and what the application's processes do (watch.go).
//
// A worker reports through a file in its state directory (status.go). On one machine, 'backfill' reads that file, and
// the application is the worker's child (application.go). In a pod, 'worker wait' reads it and exits with the result.
// The file also lets a worker notice that Kubernetes has restarted it. A worker in a pod also watches production's
// group (pod.go), and 'worker guard' ends a pod whose application does not run (guard.go).
package worker
