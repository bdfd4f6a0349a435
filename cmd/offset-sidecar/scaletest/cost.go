package scaletest

import (
	"fmt"
	"strconv"
	"strings"

	"github.com/offset-sidecar/offset-sidecar/internal/bigkafka"
)

// Cost is what an operation has taken.
type Cost struct {
	Brokers         bigkafka.Counts // with what the sidecar has sent meanwhile for its own reasons
	SidecarRequests int             // Kafka requests, other than the members' heartbeats
	OutputBytes     int
}

// BrokerRequests returns the requests to the brokers, without those that keep the sidecar's claims.
func (c Cost) BrokerRequests() int {
	by := c.Brokers.ByName
	return c.Brokers.Requests - by["Heartbeat"] - by["JoinGroup"] - by["SyncGroup"]
}

// BrokerBytes returns the bytes to and from the brokers.
func (c Cost) BrokerBytes() int { return c.Brokers.RequestBytes + c.Brokers.ResponseBytes }

// Measure runs an operation. around must call its argument once, and can measure more.
func (w *Workload) Measure(op Operation, around func(perform func())) (Cost, error) {
	before, err := w.sidecarRequests()
	if err != nil {
		return Cost{}, err
	}

	var cost Cost
	around(func() {
		w.Kafka.TakeCounts()
		cost.OutputBytes, err = w.perform(op)
		cost.Brokers = w.Kafka.TakeCounts()
	})
	if err != nil {
		return Cost{}, err
	}

	after, err := w.sidecarRequests()
	cost.SidecarRequests = after - before
	return cost, err
}

func (w *Workload) sidecarRequests() (sum int, err error) {
	metrics, err := w.get("/metrics")
	for line := range strings.Lines(string(metrics)) {
		if strings.HasPrefix(line, "offset_sidecar_requests_total{") && !strings.Contains(line, "Heartbeat") {
			n, _ := strconv.ParseFloat(strings.TrimSpace(line[strings.LastIndexByte(line, ' '):]), 64)
			sum += int(n)
		}
	}
	return sum, err
}

// Quantity is one measurement of an operation at the usual size, and at the size that has grown.
type Quantity struct {
	Name         string
	Usual, Grown int
	Noise        int // a difference that means nothing
}

// BrokerCounts returns the quantities that include the sidecar's own work. They are exact only on the fake clock, on which
// little time passes during an operation.
func BrokerCounts(usual, grown Cost) []Quantity {
	return []Quantity{
		{"requests to the brokers", usual.BrokerRequests(), grown.BrokerRequests(), 20},
		{"bytes of the brokers", usual.BrokerBytes(), grown.BrokerBytes(), 20_000},
	}
}

// Counts returns the other quantities that do not depend on the machine.
func Counts(usual, grown Cost) []Quantity {
	return []Quantity{
		{"requests to the sidecar", usual.SidecarRequests, grown.SidecarRequests, 10},
		{"bytes of output", usual.OutputBytes, grown.OutputBytes, 5_000},
	}
}

// Check returns an error if a quantity has grown faster than the operation's job. It may grow by half more than that.
func (op Operation) Check(d Dimension, q Quantity) error {
	job := 1
	if op.Job&d != 0 {
		job = Factor
	}
	if q.Grown <= q.Usual*job*3/2+q.Noise {
		return nil
	}
	return fmt.Errorf("%s: with %d times the %v, %s grow from %d to %d", op.Text, Factor, d, q.Name, q.Usual, q.Grown)
}
