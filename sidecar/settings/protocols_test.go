package settings

import (
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
)

func TestConsumerProtocolSettingsReachTheirFields(t *testing.T) {
	c := loadValid(t, nil, map[string]string{
		"group-consumer-session-timeout": "7s", "group-consumer-min-session-timeout": "6s", "group-consumer-max-session-timeout": "8s",
		"group-consumer-heartbeat-interval": "2s", "group-consumer-min-heartbeat-interval": "1s", "group-consumer-max-heartbeat-interval": "3s",
		"group-consumer-max-size": "9", "group-consumer-assignors": "range, uniform,range", "group-consumer-migration-policy": "upgrade",
	})
	want := group.ConsumerConfig{
		SessionTimeout: 7 * time.Second, MinSessionTimeout: 6 * time.Second, MaxSessionTimeout: 8 * time.Second,
		HeartbeatInterval: 2 * time.Second, MinHeartbeatInterval: time.Second, MaxHeartbeatInterval: 3 * time.Second,
		MaxSize: 9, Assignors: []string{"range", "uniform"}, Upgrades: true,
	}
	if got := c.Coordinator.Group.Consumer; !reflect.DeepEqual(got, want) || !c.Proxy.ConsumerProtocol {
		t.Errorf("got %+v, want %+v; advertised: %v", got, want, c.Proxy.ConsumerProtocol)
	}
	for policy, want := range map[string][2]bool{"bidirectional": {true, true}, "downgrade": {false, true}, "disabled": {}} {
		got := loadValid(t, nil, map[string]string{"group-consumer-migration-policy": policy}).Coordinator.Group.Consumer
		if [2]bool{got.Upgrades, got.Downgrades} != want {
			t.Errorf("%s: %+v", policy, got)
		}
	}
	for protocols, want := range map[string]bool{"classic": false, "consumer, classic": true} {
		if got := loadValid(t, nil, map[string]string{"group-protocols": protocols}).Proxy.ConsumerProtocol; got != want {
			t.Errorf("--group-protocols %s: KIP-848 advertised = %v", protocols, got)
		}
	}
}

func TestTheDefaultHeartbeatIntervalFitsAShortSessionTimeout(t *testing.T) {
	config, err := Load("run", []Source{MapSource(map[string]string{"upstream": "a:1", "group-consumer-session-timeout": "1s"})})
	if err == nil {
		err = config.Validate(true)
	}
	if err != nil {
		t.Error(err)
	}
}

func TestInvalidConsumerProtocolSettingsAreReported(t *testing.T) {
	for _, c := range []struct{ name, value, want string }{
		{"group-protocols", "consumer", "classic protocol cannot be disabled"},
		{"group-protocols", "classic,share", "consumer"},
		{"group-protocols", "", "classic"},
		{"group-consumer-assignors", "sticky", "uniform"},
		{"group-consumer-assignors", "range,", "uniform"},
		{"group-consumer-migration-policy", "both", "bidirectional"},
		{"group-consumer-max-size", "0", "1"},
		{"group-consumer-session-timeout", "0s", "10ms"},
		{"group-consumer-min-session-timeout", "2m", "is above --group-consumer-max-session-timeout 1m0s"},
		{"group-consumer-max-heartbeat-interval", "100ms", "500ms is above"},
		{"group-consumer-heartbeat-interval", "45s", "is not below --group-consumer-session-timeout 45s"},
	} {
		config, err := Load("run", []Source{MapSource(map[string]string{"upstream": "a:1", c.name: c.value})})
		if err == nil {
			err = config.Validate(true)
		}
		if err == nil || !strings.Contains(err.Error(), "--"+c.name) || !strings.Contains(err.Error(), c.want) {
			t.Errorf("--%s %q: %v", c.name, c.value, err)
		}
	}
}
