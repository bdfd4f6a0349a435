package main

import (
	"strings"

	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/subcommand"
	"github.com/urfave/cli/v2"
)

// firstSteps are the examples in the program's own help.
const firstSteps = `
# Try it, with an embedded broker and a small shop
offset-sidecar dev --demo
# Ask a Kafka cluster why a group is behind; this needs no sidecar
offset-sidecar groups explain orders --bootstrap kafka:9092
# Run a sidecar; your application then connects to 127.0.0.1:19092
offset-sidecar run --upstream kafka:9092`

// examples has the examples in the help of the main subcommands.
var examples = map[string]string{
	"dev": `
# Run a small shop, and print commands to try on it
offset-sidecar dev --demo
# Run tests that find the broker in KAFKA_BOOTSTRAP_SERVERS
offset-sidecar dev -- npm test
# In a container that was started with -p 29092:9092
offset-sidecar dev --listen-mapped :9092 --advertise-mapped localhost:29092`,

	"groups": `
# Find the groups in trouble, and ask about one
offset-sidecar groups list
offset-sidecar groups explain billing`,

	"groups list": `
# Ask the local sidecar
offset-sidecar groups list
# Without sidecars, watch the groups at a broker for two minutes
offset-sidecar groups list --observe 2m --bootstrap kafka:9092`,

	"groups explain": `
# Ask the local sidecar
offset-sidecar groups explain billing
# Without sidecars, ask a broker
offset-sidecar groups explain billing --bootstrap kafka:9092`,

	"groups history": `
# Show the last hour's commits
offset-sidecar groups history shipping --since 1h
# Show who has paused or reset the group, and why
offset-sidecar groups history shipping --events`,

	"groups peek": `
# Show the next 20 records of partition 2
offset-sidecar groups peek billing --topic orders:2 --count 20`,

	"groups range": `
# Save the offsets that a bad release has processed, for a backfill
offset-sidecar groups range analytics --release 7d9f8b6c5d >bad.json
# The same for a period
offset-sidecar groups range analytics --processed --from 14:05 --to 14:35 >gap.json`,

	"groups undo": `
# Preview a rewind of the running group to its offsets of 14:05, and then apply it
offset-sidecar groups undo shipping --to 14:05 --live
offset-sidecar groups undo shipping --to 14:05 --live --execute
# Rewind only the partitions that a bad release has read, to its first record in each
offset-sidecar groups undo shipping --release 7d9f8b6c5d --live`,

	"groups seek": `
# Get past a bad record at offset 17 of partition 2, while the group runs
offset-sidecar groups seek billing --topic orders:2 --to 18 --live --execute
# Skip a backlog, and save its offsets for a backfill
offset-sidecar groups seek analytics --all-topics --to latest --live --save gap.json --execute`,

	"groups pause": `
# Pause the whole group for ten minutes
offset-sidecar groups pause shipping --until 10m --execute
# Pause one partition, and resume it later
offset-sidecar groups pause billing --topic orders:2 --execute
offset-sidecar groups resume billing --execute`,

	"groups throttle": `
# Let the group read 200 records a second for half an hour, over all its pods
offset-sidecar groups throttle billing --rate 200 --until 30m --execute
# End the limit
offset-sidecar groups throttle billing --rate off --execute`,

	"groups import": `
# Back up all offsets, and later restore those of one stopped group
offset-sidecar groups export --output offsets.csv
offset-sidecar groups import offsets.csv --group billing --execute`,

	"backfill": `
# Move a running group to its newest records, and process the backlog with four copies of the application
offset-sidecar groups seek analytics --all-topics --to latest --live --save gap.json --execute
offset-sidecar backfill gap.json --upstream kafka:9092 --workers 4 --execute -- ./app
# Process the backlog of a stopped group with 16 copies, keep each key in order, and then move the group
offset-sidecar backfill --group billing --by-key --upstream kafka:9092 --workers 16 --execute -- ./app`,

	"wait-job": `
# Create the Job that 'manifest --backfill' has printed, and wait for its result
kubectl create -f job.yaml && offset-sidecar wait-job -f job.yaml`,

	"trace": `
# Trace the group for a minute; the sidecars need OTEL_EXPORTER_OTLP_ENDPOINT
offset-sidecar trace orders 60s`,

	"run": `
# Run a sidecar; your application then connects to 127.0.0.1:19092
offset-sidecar run --upstream kafka:9092
# Log in to Kafka, and also run the application
offset-sidecar run --upstream kafka:9093 --upstream-config client.properties -- java -jar orders.jar`,

	"manifest": `
# Add the sidecar to the Deployment orders, whose variable KAFKA_BROKERS names the brokers
offset-sidecar manifest k8s/ --name orders --full --rewire --image IMAGE --upstream-from KAFKA_BROKERS >sidecar.yaml`,

	"doctor": `
# Before you start a sidecar, check its login and its ACLs for a group
offset-sidecar doctor --upstream kafka:9093 --upstream-config client.properties --group orders
# Check the sidecar that runs in this container
offset-sidecar doctor`,

	"adopt": `
# Check a group before its consumers use sidecars
offset-sidecar adopt --check orders --upstream kafka:9092
# Migrate it once they all do
offset-sidecar adopt orders --execute`,

	"handover": `
# Let Kafka coordinate a group again
offset-sidecar handover orders --execute`,

	"recover": `
# With all sidecars stopped, print the term and index of each data directory
offset-sidecar recover --data-dir DIR
# Recover the one with the highest term and index; then start the other sidecars with empty directories
offset-sidecar recover --data-dir DIR --execute`,
}

// advice has what a subcommand's help says in place of a guide, which the binary and the image lack. Messages point to
// it with phrase.SeeHelp.
var advice = map[string]string{
	"backfill": `
Without --by-key, an old record can be processed after a newer one with the same key, so records with keys need
--any-order. With --by-key, each key stays in order. Stop the group's consumers for that.
The group moves last, so starting them again never skips a record.
A failure repeats records. Do not backfill an application that ignores offsets below the highest that it has
stored: it would drop records.

The application must take its brokers from KAFKA_BOOTSTRAP_SERVERS, connect without TLS or SASL, and keep its
group id. Each copy needs its own ports and files. Transactions, Kafka Streams and assign() do not work.`,

	"manifest": `
If Kafka needs TLS or a login, save the application's Kafka settings in Java or librdkafka format, and pass that
file as --upstream-config. It can name paths and variables of the application's container. For a private CA, add
ssl.ca.location or ssl.truststore.location. The command then prints how to create the Secret, and which ACLs the
sidecars need beyond the application's.

On Amazon MSK, the IAM policy needs these kafka-cluster actions instead of those ACLs: DescribeGroup and AlterGroup
on the groups __offset_sidecar.CLUSTER*, and CreateTopic, DescribeTopic, ReadData and WriteData on the topics
__offset_sidecar.CLUSTER*. CLUSTER is the sidecars' --cluster, by default the workload's name.`,

	"groups import": `
Offsets are valid in only one Kafka cluster. A copy of a topic, such as MirrorMaker's, usually has the same
records at other offsets. --from compares the records, and prints the commands to run if they differ. If you only
have a file from another cluster, do not import it. Use 'groups seek --to TIME' instead, with a time before the
oldest record that the group has not read.

The copy must have the topic's name. By default, MirrorMaker 2 and MSK Replicator rename it to ALIAS.TOPIC.`,
}

// addHelp adds the examples and the advice to commands and their subcommands. prefix is the path that leads to them.
func addHelp(prefix string, commands []*cli.Command) {
	for _, c := range commands {
		path := prefix + c.Name
		subcommand.SetExamples(c, examples[path])
		c.Description = strings.TrimSpace(c.Description + "\n" + advice[path])
		addHelp(path+" ", c.Subcommands)
	}
}
