// Package bigkafka is a large Kafka cluster for tests and benchmarks: kfake with many brokers, topics and groups. It
// counts the connections, requests and bytes that reach it, and can delay its responses.
//
// It listens wherever the host that it is given does, so it works on the fake network and for real processes.
package bigkafka
