package group

import (
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"
)

func TestUnsetLimitsAreTheBrokers(t *testing.T) {
	const limit = "group.min.session.timeout.ms"
	for name, c := range map[string]struct {
		isSet   bool
		brokers map[string]int32
		session time.Duration
		want    string
	}{
		"the brokers have not responded": {session: time.Second, want: "allowed"},
		"they allow more":                {brokers: map[string]int32{limit: 4000}, session: 4 * time.Second, want: "allowed"},
		"they allow less":                {brokers: map[string]int32{limit: 9000}, session: 8 * time.Second, want: "refused"},
		"they do not reveal it":          {brokers: map[string]int32{}, session: 4 * time.Second, want: "assumed"},
		"the operator has set it": {
			isSet: true, brokers: map[string]int32{limit: 4000}, session: 4 * time.Second, want: "refused",
		},
	} {
		cfg := DefaultConfig()
		if !c.isSet {
			cfg.FromBrokers = []string{limit}
		}
		s := NewState(cfg)
		s.UseBrokerLimits(map[string]int32{limit: 2})
		s.UseBrokerLimits(c.brokers)

		got := "allowed"
		if excess := s.ExcessOf(NeedsOf(&kmsg.JoinGroupRequest{SessionTimeoutMillis: millis(c.session)})); excess != nil {
			got = map[bool]string{false: "refused", true: "assumed"}[excess.IsAssumed]
		}
		if got != c.want {
			t.Errorf("%s: the session is %s, want %s", name, got, c.want)
		}
	}
}

func TestBrokersDoNotNarrowHeartbeatsOrRetention(t *testing.T) {
	cfg := DefaultConfig()
	cfg.FromBrokers = []string{"group.consumer.min.heartbeat.interval.ms", "offsets.retention.minutes"}
	s := NewState(cfg)
	s.UseBrokerLimits(map[string]int32{cfg.FromBrokers[0]: 5000, cfg.FromBrokers[1]: 60})

	if s.cfg.Consumer.MinHeartbeatInterval != cfg.Consumer.MinHeartbeatInterval || s.cfg.OffsetsRetention != cfg.OffsetsRetention {
		t.Errorf("the limits have changed to %+v", s.cfg)
	}
}
