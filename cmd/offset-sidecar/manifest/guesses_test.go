package manifest

import (
	"strings"
	"testing"
)

func TestAnotherClusterIsNotRewiredOnAGuess(t *testing.T) {
	staging := deployment("web", env("KAFKA_BROKERS=kafka-staging:9092"))
	rewire(t, staging, "kafka-prod:9092").refuses("KAFKA_BROKERS: kafka-staging:9092", " --assume-upstream\n")
	rewire(t, staging, "kafka-prod:9092", "--rewire=false").succeeds("no address matches --upstream")
	backfill(t, staging, "--upstream=kafka-prod:9092").refuses("no address matches --upstream")

	result := rewire(t, staging, "kafka-prod:9092", assumed, "--fail-on-warning").succeeds("kafka-staging:9092 →")
	expect(t, result.values(), "SIDECAR")

	// This is the Service of whichever namespace the workload is applied in.
	anywhere := strings.Replace(client, ", namespace: shop", "", 1)
	rewire(t, anywhere, "kafka.prod:9092").refuses("no address matches --upstream")

	unreadable := deployment("web", env("SEEDS=kafka:9092", "AUDIT_KAFKA_BROKERS"))
	follow(t, unreadable, "SEEDS").refuses("these values cannot be read", "AUDIT_KAFKA_BROKERS")
}

func TestLoginIsSharedBeyondThePodOnlyOnRequest(t *testing.T) {
	login := loginFlag(t, plainLogin)
	onHost := deployment("web", env("KAFKA_BROKERS=kafka:9092"), "hostNetwork: true")
	rewire(t, onHost, "kafka:9092", login).refuses("hostNetwork", "--client-acls off")
	rewire(t, onHost, "kafka:9092", login, "--client-acls=off").succeeds()
	rewire(t, onHost, "kafka:9092", loginFlag(t, "security.protocol=SSL")).succeeds()

	open := []string{login, "--listen=0.0.0.0:19092", "--advertise-clients=web"}
	rewire(t, client, "kafka:9092", open...).refuses("--listen is not on loopback", "--client-acls off")
}

func TestNetworkPolicyOpensNoPortOnAGuess(t *testing.T) {
	result := rewire(t, client, "kafka:9092", "--network-policy").succeeds("no NetworkPolicy was added", "--default-deny none")
	expect(t, objects(t, result.stdout)["NetworkPolicy web-sidecars"] == nil, "true")

	closed := client + document("NetworkPolicy", "deny", "spec: {podSelector: {}}")
	rewire(t, closed, "kafka:9092", "--default-deny=none").refuses("deny has closed", "--default-deny ingress\n")
	rewire(t, closed, "kafka:9092", "--default-deny=egress").refuses("deny has closed", "--default-deny both\n")
}
