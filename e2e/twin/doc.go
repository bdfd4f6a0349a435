// Package twin checks that an application is never worse off with sidecars than on Kafka alone.
//
// It runs each story twice, at the same time and against the same broker. One copy of the application has sidecars,
// with the settings that the command manifest gives them. Both copy the same topic, with their library's default timeouts
// and auto.offset.reset=latest. verdict_test.go has the checks and the accepted differences.
//
//	go test -tags e2e ./e2e/twin                                      the stories in twin_test.go
//	go test -tags e2e ./e2e/twin -timeout 2h -run Seeded -seeds 100   stories drawn from the seeds 0 to 99
//	TEST_SEED=42 go test -tags e2e ./e2e/twin -run Seeded             one of those again
//	go test -tags e2e ./e2e/twin -timeout 1h -run Aged -seeds 30      stories that start from an old cluster
//
// # Stories
//
// A story is a list of steps, separated by semicolons or newlines. The first is "LIBRARY KIND N", for an application
// of N pods, numbered from 0. A step that names no pod applies to those N. It does nothing to a pod in the wrong state.
//
//	start PODS      start new pods; with "direct" after the verb, they get no sidecar on either side
//	stop PODS       stop pods gracefully, all at once
//	terminate PODS  likewise, but continue with the story meanwhile
//	deploy          give the pods that start from now on a new revision
//	surge PODS      replace pods all at once
//	roll PODS       deploy, and replace pods one after the other; "roll direct" is a rollback
//	lose PODS       kill pods, and keep their disks
//	return PODS     start lost pods again, with their disks
//	vanish PODS     lose pods with their node, so that nothing closes their connections
//	crash PODS      kill only the application, which restarts a second later
//	crash-sidecar PODS  kill only the sidecar, which restarts after the kubelet's backoff of 10 s
//	hang PODS       make the application stop polling for 40 s
//	freeze PODS     make it stop polling for good
//	slow PODS       make each of its batches take 40 s, until "fast PODS"
//	close PODS      stop only the application, until "open PODS"
//	wait SECONDS
//	settle          wait until every pod and partition is read, unless it is frozen or paused; each story ends with this
//
// The sides wait for each other before the following steps. Those from diagnose on do nothing on Kafka alone.
//
//	restart-broker
//	suspend-broker SECONDS   the story continues meanwhile
//	reset                    rewind the stopped group at the broker
//	age MIB                  see below
//	diagnose                 wait until 'groups explain' advises a pause
//	await-probe POD          wait until the liveness probe has failed often enough for a restart
//	pause PODS               pause their partitions, until "resume"
//	undo                     wait 10 s, and rewind the running group by that much
//	handover, adopt
//
// # Age
//
// The step age adds some MiB of commits to the sidecars' log. With 20, they take a snapshot and compact it. The step
// also leaves idle groups behind, and revokes the ACLs of a retired topic in which both groups have an offset.
//
// The source of such a story has a quiet partition, which every pause includes. It gets its first records during the
// first pause, or else at the end. The verdict also checks that the idle groups keep their offsets, and that undo still
// reaches a time from before the story's events.
//
// # Verdict
//
// Each settle ends an episode. A stall is compared with the longest one on Kafka alone in the same episode, and gets
// only the margins of what happened there. The partitions of healthy members are also compared on their own, so that a
// hung member does not hide them.
//
// A story fails if the sidecars cause a skipped record, a lost rewind, a fatal error or an idle pod. It also fails if a
// stall is over 10 s longer than on Kafka, or if two pods both read five more consecutive records than they do there.
//
// docs/performance.md#where-stalls-are-longer lists the longer stalls that are known. Only its first eleven rows are
// accepted differences, so a story that meets one of the others fails.
//
// # A busy node
//
//	E2E_LONG=1 go test -tags e2e ./e2e/twin -timeout 1h -run StopsOnBusyNode/half -count 5
//
// This keeps every core busy, and replaces ten pods with maxUnavailable 50% and maxSurge 100%. Each pod is a control
// group with the weight of its CPU requests, so one with a sidecar has the share of 150 millicores, and one without has
// 100. With -app-cpu 0, only the sidecars are limited, and the test fails. docs/sizing.md#on-a-busy-node has the results.
//
// # Short sessions
//
//	E2E_LONG=1 go test -tags e2e ./e2e/twin -timeout 1h -run ShortSession -sessions 10s,15s,25s,30s
//
// This restarts a sidecar and loses the quorum under each session timeout. The limits in
// docs/performance.md#short-sessions are librdkafka's. Java and franz-go also stay in their group at 30 s.
package twin
