package devkafka

import "context"

// Size returns the total size of all topics in bytes.
func (k *Kafka) Size(ctx context.Context) (int64, error) {
	_, total, err := k.measureUsage(ctx)
	return total, err
}
