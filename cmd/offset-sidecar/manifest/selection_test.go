package manifest

import (
	"reflect"
	"testing"
)

var client = deployment("web", env("KAFKA_BROKERS=kafka:9092"))

func TestFileWithBrokerNeedsName(t *testing.T) {
	for _, broker := range []string{
		"image: ours, " + env("KAFKA_ADVERTISED_LISTENERS=PLAINTEXT://kafka:9092"),
		"image: ours, command: [bin/kafka-server-start.sh, server.properties]",
		"image: 'apache/kafka:4.0.0'",
		"image: bitnami/kafka, command: [/setup.sh], ports: [{containerPort: 9092}]",
		"image: ours, args: [redpanda, start, --advertise-kafka-addr, 'kafka:9092']",
	} {
		input := client + deployment("kafka", broker) + deployment("shop", "image: shop")
		rewire(t, input, "kafka:9092", "--join-token", "s3cret").
			refuses("look like clients: Deployment/web\n", "--full", "--upstream kafka:9092", "--name web\n").
			neverSays("s3cret")
		rewire(t, input, "kafka:9092", "--name", "kafka").refuses("Deployment/kafka is a Kafka broker")

		before := objects(t, input)
		after := objects(t, rewire(t, input, "kafka:9092", "--name", "web").succeeds().stdout)
		for _, name := range []string{"Deployment kafka", "Deployment shop"} {
			if !reflect.DeepEqual(before[name], after[name]) {
				t.Errorf("%s has changed to %v", name, after[name])
			}
		}
	}
}

func TestOperatorsBrokerNeedsNameOnlyAmongUnknownWorkloads(t *testing.T) {
	input := client + document("Kafka", "main", "apiVersion: kafka.strimzi.io/v1beta2")
	rewire(t, input, "kafka:9092").succeeds()
	rewire(t, input+deployment("shop", "image: shop"), "kafka:9092").refuses("Kafka/main", "--name web\n")
}

func TestClientsAreNotTakenForBrokers(t *testing.T) {
	shared := document("ConfigMap", "all", "data: {KAFKA_PROCESS_ROLES: broker, KAFKA_BROKERS: 'kafka:9092'}")
	for _, container := range []string{
		"image: apache/kafka, command: [kafka-console-consumer.sh, --bootstrap-server, 'kafka:9092']",
		"envFrom: [configMapRef: {name: all}]",
		env("KSQL_LISTENERS=http://0.0.0.0:8088", "KSQL_BOOTSTRAP_SERVERS=kafka:9092"),
	} {
		rewire(t, deployment("web", container)+shared, "kafka:9092", assumed).succeeds("Changed the application")
	}
}

func TestBystandersGetASidecarOnlyByName(t *testing.T) {
	for _, container := range []string{
		"image: 'postgres:17', envFrom: [secretRef: {name: s}]",
		env("KAFKA_BROKERS=audit:9092"),
	} {
		input := client + deployment("other", container)
		result := rewire(t, input, "kafka:9092").succeeds("only with --name: Deployment/other")
		expect(t, result.pod("other", "spec", "initContainers"), "<nil>")

		result = rewire(t, input, "kafka:9092", "--name", "other", assumed).succeeds()
		expect(t, result.pod("other", "spec", "initContainers", 0, "name"), "offset-sidecar")
	}
}
