// Package soak tests everything together: five sidecars, three brokers with TLS, and Java, librdkafka and franz-go
// consumers, while faults are injected. docs/guarantees.md lists what it checks. It needs Linux, root and the build
// tag e2e.
//
//	consumers ──► relay ──► sidecar ══ TLS ══► brokers
//	└────────── a pod ────────────┘
//
// Each sidecar and each broker has its own network namespace, and each sidecar its own small filesystem. The relay
// delays and drops traffic, and reports group requests to the checks.
//
// The test runs in rounds. A round injects up to four overlapping faults: one each for the sidecars, the brokers and
// the consumers, and an operator's command or, in every third round, consumers that bypass the sidecars. It then undoes
// them, waits for every partition to be read, and runs the checks. The first sidecar never restarts, so that a leak in
// it can grow.
//
// # Environment
//
//	TEST_SEED   chooses the faults, their victims and their timing (default 1); thread scheduling still varies
//	SOAK_TIME   how long to start new rounds (default 2m)
//	E2E_BINARY  test this sidecar binary instead of building one
//
// If the test fails, it keeps the output of all processes and a log of the group requests, and prints where they are.
package soak
