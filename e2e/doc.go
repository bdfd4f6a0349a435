// Package e2e tries the sidecar as its users do: real Kafka, real clients, real processes, nothing of our own linked in.
//
// The tests stand behind the build tag e2e (make e2e); the package lab beside them starts and stops things; setup, a
// script, installs Kafka and the clients in the user's cache, and more versions of Kafka when a test asks for one.
// E2E_LONG=1 runs the long forms (make soak; make faults for those about several sidecars). Partitions and starved
// sidecars need root: network namespaces, control groups. E2E_DIRECT=1 lets the clients of TestLife, and those that commit
// in transactions, speak to Kafka itself: what fails then too is the test's or the client's fault. E2E_BINARY names a
// sidecar to test instead of building one, E2E_CACHE another folder for what is installed.
//
// Every client is driven through a small program in its own language with one line protocol:
//
//	produce BOOTSTRAP TOPIC FROM TO          sends the keys k<FROM> to k<TO-1>, prints "produced N"
//	consume BOOTSTRAP TOPIC GROUP FLAVOUR    joins the group (FLAVOUR: eager, cooperative, static:<instance>, kip848[:<instance>]) and prints
//	    assigned P,P,…    what it owns now: after each rebalance, and nothing once it has given all up for one
//	    gains MICROS T/P  and "loses": when it began, or ceased, to own a partition
//	    got P OFFSET KEY  a record, before it is committed
//	    committed         all that was got so far is
//	    left              a line on stdin made it leave in order
//	copy BOOTSTRAP FROM TO GROUP ID SIZE [kip848]    copies a topic in transactions of at most SIZE records, with the group's offsets in them, and prints
//	    copied N          after each that was committed
//	    aborted WHY       after each that was not; it reads on from the committed offsets
//	    fatal WHY         an error that the library says is not to be forgiven; its exit status is 1
//	hang BOOTSTRAP TOPIC GROUP               joins the group (librdkafka only), reads a few records, prints "hangs" and does not poll again
//	share BOOTSTRAP TOPIC GROUP              joins a share group (Java only) and prints
//	    acknowledged P OFFSET KEY
//
// Only the drivers of Java, librdkafka and franz-go have kip848 (group.protocol=consumer), "gains" and "loses". With kip848 a TOPIC
// that begins with ^ is a pattern. They take their client id from E2E_CLIENT_ID, and a classic session's time-out from E2E_SESSION_MS.
package e2e
