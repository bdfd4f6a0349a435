// Package e2e tests the sidecar as a black box, with real Kafka brokers, real clients and real processes.
//
// CONTRIBUTING.md says which command runs which tests. To run one package:
//
//	go test -tags e2e ./e2e/groups
//
// # Tests
//
//	core          the main promises, with one or a few tests for each
//	groups        group membership in both protocols, and topics that change under a group
//	ownership     importing, claiming and mirroring groups, on each Kafka version
//	migration     adopting and handing over running groups
//	transactions  offsets that are committed in transactions
//	seek          live seeks and pauses
//	throttle      rate limits
//	frameworks    seeks and pauses, with applications on frameworks; it checks the manual's table
//	backfill      extra workers that process a range of offsets
//	cluster       failover, network partitions, rollouts, upgrades and recovery
//	security      ACLs, TLS and peer authentication
//	proxy         listeners, bad requests, broker outages and __consumer_offsets
//	limits        little memory, CPU or disk, and large loads
//	operations    commands, signals, manifests and the examples
//	debian        short-lived credentials and telemetry, with servers from Debian's packages
//	demo          the demo, the backfill example, and the output that the manual shows
//	page          the dashboard, in Chromium
//	twin          an application's life, with sidecars and without at the same time
//	soak          random faults under load
//	release       the release files and the workflows
//	kubernetes    workloads on a real cluster; its build tag is kubernetes
//	oracle        a program that compares the sidecar's responses with Kafka's
//	compose       a script that tests the Docker Compose example
//	bench         a program with the benchmarks
//
// Tests with namespaces, mounts or control groups need root. Package core has none. Only debian, page, release,
// kubernetes and compose need Debian 12 or conda, and only kubernetes needs cgroup v1.
//
// # Guarantees
//
// internal/repocheck/guarantees_list_test.go lists the tests of each row of docs/guarantees.md. .ci/run runs at least
// one for each row, in most cases with three sidecars and franz-go clients on a fake network, and a fake broker. The
// slower commands run the others, with real Kafka. All use default settings, unless the row's condition needs others.
//
// # Support
//
//	rig           fixtures and checks that the tests share; start here to write a test
//	lab           starts and stops brokers, sidecars and other processes
//	setup         a script that installs Kafka and the other tools; the tests run it themselves
//	clients       a driver for each client library
//	kafka, iam    the broker's jars, and its stand-in for MSK's login
//	collector     an OpenTelemetry collector
//
// # Environment
//
//	E2E_LONG=1    also run the slowest tests and the long forms of the others, one at a time
//	E2E_DIRECT=1  connect the clients of TestLifecycle and of the transaction tests directly to Kafka;
//	              whatever still fails is a bug in the test or the client
//	E2E_BINARY    test this sidecar binary instead of building one; build it with CGO_ENABLED=0
//	E2E_CACHE     install into this directory
//	E2E_PORTABLE  fail a test that needs Debian 12 or conda; 'make portable' sets it
//
// # Client drivers
//
// Each client library is wrapped in a small program under e2e/clients, called a driver. All drivers take the same
// subcommands and print the same lines.
//
// "produce BOOTSTRAP TOPIC FROM TO" sends the keys k<FROM> to k<TO-1> and prints "produced N".
//
// "consume BOOTSTRAP TOPIC GROUP MODE" joins the group. MODE is eager, cooperative, static:<instance> or
// kip848[:<instance>]. It prints:
//
//	assigned P,P,...  its partitions after each rebalance; the list is empty after it has revoked them all
//	gains MICROS T/P  the time at which it started to own a partition
//	loses MICROS T/P  the time at which it stopped owning a partition
//	got P OFFSET KEY  a record, before its offset is committed
//	committed         all records so far are committed
//	left              it left the group cleanly, after reading a line from stdin
//
// "copy BOOTSTRAP FROM TO GROUP ID SIZE [MODE]" copies a topic in transactions of at most SIZE records, which
// include the group's offsets. It prints:
//
//	copied N          after each committed transaction
//	aborted WHY       after each aborted one; it resumes from the committed offsets
//	fatal WHY         after an error that the library considers fatal; it exits with status 1
//
// "work BOOTSTRAP TOPIC GROUP MODE COMMITS" imitates an application, with the library's default heartbeats, until it
// is killed. It prints "read MICROS P OFFSET" for each record and then takes 10 ms. COMMITS is auto, or batch to commit
// 300 ms after each batch of up to 50 records; the Python drivers also have record. A record with the value crash, hang,
// retry, close or unsubscribe makes it do that, slow takes a second, outage a minute and instant no time,
// if the driver supports it. librdkafka reads
// E2E_MAX_POLL_MS. The kafka-go driver has only this subcommand. With E2E_RESET=latest, Java, librdkafka, sarama and
// kafka-go start at the end of a partition without an offset. With the COMMITS polled, Java commits only the partitions
// of each batch.
//
// "serve BOOTSTRAP TOPIC GROUP MODE" is an application on a framework, with that framework's default settings. It prints
// "read MICROS P OFFSET" for each record, and takes 50 ms for one with the value backlog. Java and librdkafka
// take 10 ms for one with the value quick. It keeps its files in E2E_STATE_DIR.
// rig.Frameworks lists these applications, and each describes its own modes.
//
// "app BOOTSTRAP FROM TO GROUP KIND ID PARTITION..." (Java, librdkafka and franz-go) is the application of package twin.
// It prints "read MICROS P OFFSET" for each record, writes "P OFFSET" to the topic TO, and commits each batch. Only the
// kind assign uses the partitions. A number on stdin makes it hang for that many seconds, and "leave" stops it.
// From "slow" until "fast", each batch takes 40 s before its commit. It reads E2E_SESSION_MS, if that is set.
//
// "hang BOOTSTRAP TOPIC GROUP" (librdkafka only) joins the group, reads a few records, prints "hangs" and stops
// polling.
//
// "assign BOOTSTRAP TOPIC GROUP" (sarama only) prints "read OFFSET" with the group's offset in partition 0.
//
// "share BOOTSTRAP TOPIC GROUP" (Java only) joins a share group and prints "acknowledged P OFFSET KEY" for each
// record.
//
// Only the Java, librdkafka and franz-go drivers support kip848 (group.protocol=consumer), "gains" and "loses". With
// kip848, a TOPIC that starts with ^ is a pattern. These drivers read their client id from E2E_CLIENT_ID and the
// classic session timeout from E2E_SESSION_MS. The librdkafka copier also reads E2E_TRANSACTION_MS.
package e2e
