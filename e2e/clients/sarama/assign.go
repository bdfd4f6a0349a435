package main

import (
	"fmt"

	"github.com/IBM/sarama"
)

// assign prints the offset at which a consumer that does not join its group starts in partition 0.
func assign(config *sarama.Config, bootstrap []string, topic, group string) error {
	client, err := sarama.NewClient(bootstrap, config)
	if err != nil {
		return err
	}
	offsets, err := sarama.NewOffsetManagerFromClient(group, client)
	if err != nil {
		return err
	}
	partition, err := offsets.ManagePartition(topic, 0)
	if err != nil {
		return err
	}

	next, _ := partition.NextOffset()
	fmt.Println("read", next)
	return nil
}
