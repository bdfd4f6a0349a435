package group

import (
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// Delivery tracks whether a KIP-848 member has received its current assignment. It is not replicated: the zero value
// means that nothing is known, which is also the state after a failover.
//
// Unlike Kafka: an assignment is repeated until the member has reported it. librdkafka gives up on a heartbeat after
// one interval and sends no full request afterwards, so an assignment that is sent once can be lost for good.
type Delivery struct {
	state deliveryState
	since time.Time // when the assignment last changed, or a full request was last demanded
}

type deliveryState uint8

const (
	// The member may already have these partitions, perhaps because it missed the previous assignment. Clients
	// acknowledge only an assignment that differs from their own, so it may never report.
	deliveryUnknown deliveryState = iota
	// The member last reported other partitions. It will report again once it has applied the assignment.
	deliveryPending
	// The member has reported exactly these partitions.
	deliveryConfirmed
)

// reportTimeout is how long a member gets to report its partitions before a full request is demanded (again).
const reportTimeout = 3 * time.Second

// Changed records that the member has a new assignment. Only a member that had confirmed the previous one is certain to
// see a difference, and so to report again.
func (d *Delivery) Changed(now time.Time) {
	d.since = now
	if d.state == deliveryConfirmed {
		d.state = deliveryPending
	} else {
		d.state = deliveryUnknown
	}
}

// Reported records a heartbeat that lists the member's partitions, and whether they match its assignment.
func (d *Delivery) Reported(matches bool) {
	d.state = deliveryPending
	if matches {
		d.state = deliveryConfirmed
	}
}

// Confirmed reports whether the assignment can be left out of responses.
func (d *Delivery) Confirmed() bool { return d.state == deliveryConfirmed }

// DemandReport reports whether a heartbeat that omits its partitions should get NOT_COORDINATOR, after which every
// client sends a full request. (librdkafka answers COORDINATOR_LOAD_IN_PROGRESS by resending the same bytes.) It
// returns true at most once per reportTimeout, so the member keeps its session even if it never complies.
func (d *Delivery) DemandReport(now time.Time) bool {
	if d.state != deliveryUnknown || now.Sub(d.since) < reportTimeout {
		return false
	}
	d.since = now
	return true
}

// IsFullHeartbeat reports whether a heartbeat has all the fields that make a coordinator repeat the assignment.
func IsFullHeartbeat(req *kmsg.ConsumerGroupHeartbeatRequest) bool {
	hasSubscription := req.SubscribedTopicNames != nil || req.SubscribedTopicRegex != nil
	return hasSubscription && req.RebalanceTimeoutMillis != omittedTimeout && req.Topics != nil
}
