package router_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/coordinatortest"
	"github.com/offset-sidecar/offset-sidecar/replicate"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// Tests of group configs. "g" is a group and "orders" is a topic.

func (w *sidecar) answered(req kmsg.Request) kmsg.Response {
	w.LastSession++
	return (&fleetMember{fleet: &fleet{sidecar: w}, session: w.Session(w.LastSession)}).ask(req)
}

// alters returns the outcome for each resource.
func (w *sidecar) alters(req kmsg.Request) string {
	var all []string
	switch resp := w.answered(req).(type) {
	case *kmsg.IncrementalAlterConfigsResponse:
		for _, r := range resp.Resources {
			all = append(all, errorName(r.ErrorCode))
		}
	case *kmsg.AlterConfigsResponse:
		for _, r := range resp.Resources {
			all = append(all, errorName(r.ErrorCode))
		}
	}
	return strings.Join(all, " ")
}

// configured returns the errors and the non-default entries.
func (w *sidecar) configured(resources ...string) string {
	req := kmsg.NewPtrDescribeConfigsRequest()
	for _, name := range resources {
		req.Resources = append(req.Resources, kmsg.DescribeConfigsRequestResource{ResourceType: coordinatortest.ResourceType(name), ResourceName: name})
	}
	var all []string
	for _, r := range w.answered(req).(*kmsg.DescribeConfigsResponse).Resources {
		if r.ErrorCode != 0 {
			all = append(all, errorName(r.ErrorCode))
		}
		for _, c := range r.Configs {
			if c.Source != kmsg.ConfigSourceDefaultConfig {
				all = append(all, c.Name+"="+*c.Value)
			}
		}
	}
	return strings.Join(all, " ")
}

func (w *sidecar) upstreamConfigs() (all string) {
	w.Upstream.Set(func() { all = fmt.Sprint(w.Upstream.Configs) })
	return all
}

func TestGroupConfigIsStoredLocallyAndUpstream(t *testing.T) {
	withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
		w.Upstream.Set(func() { w.Upstream.Configs = map[string]string{"g " + coordinatortest.SessionConfig: "1"} })
		w.Is(w.configured("g"), "") // that config has no local effect
		req := coordinatortest.AlterConfigs("g "+coordinatortest.HeartbeatConfig+"=700 "+coordinatortest.ShareConfig+"=earliest", "orders retention.ms=5")
		req.ValidateOnly = true
		w.Is(w.alters(req), "NONE NONE")
		w.Is(w.configured("g", "orders"), "")
		req.ValidateOnly = false
		w.Is(w.alters(req), "NONE NONE")
		w.Is(w.upstreamConfigs(), "map[g "+coordinatortest.SessionConfig+":1 g "+coordinatortest.ShareConfig+":earliest orders retention.ms:5]")
		w.Is(w.configured("g", "orders"), coordinatortest.ShareConfig+"=earliest "+coordinatortest.HeartbeatConfig+"=700 retention.ms=5")
		w.Is(fmt.Sprint(w.answered(coordinatortest.ConsumerHeartbeat("m", 0)).(*kmsg.ConsumerGroupHeartbeatResponse).HeartbeatIntervalMillis), "700")

		one := &kmsg.DescribeConfigsRequest{Resources: []kmsg.DescribeConfigsRequestResource{{ResourceType: coordinatortest.ResourceType("g"), ResourceName: "g", ConfigNames: []string{coordinatortest.SessionConfig}}}}
		if got := w.answered(one).(*kmsg.DescribeConfigsResponse).Resources[0].Configs; len(got) != 1 || *got[0].Value != "45000" || !got[0].IsDefault {
			t.Errorf("one entry is described as %+v", got)
		}
		w.Is(w.alters(coordinatortest.AlterConfigs("g "+coordinatortest.HeartbeatConfig)), "NONE")
		w.Is(w.configured("g"), coordinatortest.ShareConfig+"=earliest")
	})
}

func TestResourceIsAlteredAtomically(t *testing.T) {
	withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
		w.Upstream.Set(func() { w.Upstream.Configs = map[string]string{} })
		share := " " + coordinatortest.ShareConfig + "=earliest"
		for change, want := range map[string]string{
			"g " + coordinatortest.SessionConfig + "=1" + share:                                       "INVALID_CONFIG",
			"g " + coordinatortest.SessionConfig + "=soon" + share:                                    "INVALID_CONFIG",
			"g consumer.unknown=1" + share:                                                            "INVALID_CONFIG",
			" " + coordinatortest.SessionConfig + "=50000" + share:                                    "INVALID_CONFIG",
			"g " + coordinatortest.SessionConfig + "=50000 " + coordinatortest.SessionConfig + share:  "INVALID_REQUEST",
			"g " + coordinatortest.SessionConfig + "=50000 " + coordinatortest.ShareConfig + "=wrong": "INVALID_REQUEST",
			"g " + coordinatortest.SessionConfig + "=50000 streams.num.standby.replicas=wrong":        "INVALID_REQUEST",
		} {
			w.Is(change+": "+w.alters(coordinatortest.AlterConfigs(change, "other "+coordinatortest.SessionConfig+"=46000")), change+": "+want+" NONE")
		}
		appends := coordinatortest.AlterConfigs("g " + coordinatortest.SessionConfig + "=50000")
		appends.Resources[0].Configs[0].Op = kmsg.IncrementalAlterConfigOpAppend
		w.Is(w.alters(appends), "INVALID_CONFIG")
		w.Is(w.configured("g", "other")+" "+w.upstreamConfigs(), coordinatortest.SessionConfig+"=46000 map[]")
	})
}

func TestAlterConfigsReplacesGroupConfig(t *testing.T) {
	withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
		w.Upstream.Set(func() { w.Upstream.Configs = map[string]string{} })
		w.Is(w.alters(coordinatortest.AlterConfigs("g "+coordinatortest.HeartbeatConfig+"=700")), "NONE")
		whole := &kmsg.AlterConfigsRequest{ValidateOnly: true, Resources: []kmsg.AlterConfigsRequestResource{{ResourceType: coordinatortest.ResourceType("g"), ResourceName: "g",
			Configs: []kmsg.AlterConfigsRequestResourceConfig{{Name: coordinatortest.SessionConfig, Value: new("50000")}, {Name: coordinatortest.ShareConfig, Value: new("latest")}}}}}
		w.Is(w.alters(whole), "NONE")
		w.Is(w.configured("g"), coordinatortest.HeartbeatConfig+"=700")
		whole.ValidateOnly = false
		w.Is(w.alters(whole), "NONE")
		w.Is(w.configured("g"), coordinatortest.ShareConfig+"=latest "+coordinatortest.SessionConfig+"=50000")
	})
}

func TestLocalGroupConfigNeedsNoUpstream(t *testing.T) {
	for want, breaks := range map[string]func(e *coordinatortest.Upstream){
		"REQUEST_TIMED_OUT": func(e *coordinatortest.Upstream) { e.Down = true },
		"REQUEST_TIMED_OUT ": func(e *coordinatortest.Upstream) {
			e.RequestDelay = map[string]time.Duration{"DescribeConfigs": time.Hour, "IncrementalAlterConfigs": time.Hour}
		},
		"INVALID_REQUEST": func(*coordinatortest.Upstream) {}, // Kafka before 4.0
	} {
		withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
			want = strings.TrimSpace(want)
			w.Upstream.Set(func() { breaks(w.Upstream) })
			w.Is(w.alters(coordinatortest.AlterConfigs("g "+coordinatortest.SessionConfig+"=50000", "orders retention.ms=5")), "NONE "+want)
			w.Is(w.alters(coordinatortest.AlterConfigs("g "+coordinatortest.SessionConfig+"=55000 "+coordinatortest.ShareConfig+"=latest")), want)
			w.Is(w.configured("g", "orders"), coordinatortest.SessionConfig+"=50000 "+want)
		})
	}
}

func TestUpstreamOwnedGroupUsesUpstreamConfig(t *testing.T) {
	withSidecar(t, passing, func(w *sidecar) {
		w.Upstream.Set(func() { w.Upstream.Configs = map[string]string{} })
		w.Is(w.alters(coordinatortest.AlterConfigs("g "+coordinatortest.SessionConfig+"=1")), "NONE") // validated against the upstream's limits
		w.Is(w.upstreamConfigs(), "map[g "+coordinatortest.SessionConfig+":1]")
		w.Is(w.configured("g"), coordinatortest.SessionConfig+"=1")
	})
}

func TestGroupConfigSurvivesFailover(t *testing.T) {
	withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
		w.Is(w.alters(coordinatortest.AlterConfigs("g "+coordinatortest.SessionConfig+"=50000")), "NONE")
		w.Log.Event(replicate.Event{Kind: replicate.Inactive, Term: 1})
		w.Log.Mu.Lock()
		w.Log.Stored = w.Log.History
		w.Log.Mu.Unlock()
		w.Log.Event(replicate.Event{Kind: replicate.Reset}) // the next coordinator has only the log
		w.Log.Event(replicate.Event{Kind: replicate.Active, Term: 2})
		w.Is(w.configured("g"), coordinatortest.SessionConfig+"=50000")
	})
}
