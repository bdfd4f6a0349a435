package router_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/coordinatortest"
	"github.com/offset-sidecar/offset-sidecar/coordinator/ownership"
	"github.com/offset-sidecar/offset-sidecar/replicate"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// Tests of group configs. "g" is a group and "orders" is a topic.

func (w *sidecar) send(req kmsg.Request) kmsg.Response {
	w.LastSession++
	return (&fleetMember{fleet: &fleet{sidecar: w}, session: w.Session(w.LastSession)}).send(req)
}

// alterConfigs returns the outcome for each resource.
func (w *sidecar) alterConfigs(req kmsg.Request) string {
	var all []string
	switch resp := w.send(req).(type) {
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

// describeConfigs returns the errors and the non-default entries.
func (w *sidecar) describeConfigs(resources ...string) string {
	req := kmsg.NewPtrDescribeConfigsRequest()
	for _, name := range resources {
		req.Resources = append(req.Resources, kmsg.DescribeConfigsRequestResource{ResourceType: coordinatortest.ResourceType(name), ResourceName: name})
	}
	var all []string
	for _, r := range w.send(req).(*kmsg.DescribeConfigsResponse).Resources {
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
	w.Upstream.WithLock(func() { all = fmt.Sprint(w.Upstream.GroupConfigs) })
	return all
}

func TestGroupConfigIsStoredLocallyAndUpstream(t *testing.T) {
	withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
		w.Upstream.WithLock(func() { w.Upstream.GroupConfigs = map[string]string{"g " + coordinatortest.SessionConfig: "1"} })
		w.ExpectEqual(w.describeConfigs("g"), "") // that config has no local effect
		req := coordinatortest.AlterConfigs("g "+coordinatortest.HeartbeatConfig+"=700 "+coordinatortest.ShareConfig+"=earliest", "orders retention.ms=5")
		req.ValidateOnly = true
		w.ExpectEqual(w.alterConfigs(req), "NONE NONE")
		w.ExpectEqual(w.describeConfigs("g", "orders"), "")
		req.ValidateOnly = false
		w.ExpectEqual(w.alterConfigs(req), "NONE NONE")
		w.ExpectEqual(w.upstreamConfigs(), "map[g "+coordinatortest.SessionConfig+":1 g "+coordinatortest.ShareConfig+":earliest orders retention.ms:5]")
		w.ExpectEqual(w.describeConfigs("g", "orders"), coordinatortest.ShareConfig+"=earliest "+coordinatortest.HeartbeatConfig+"=700 retention.ms=5")
		w.ExpectEqual(fmt.Sprint(w.send(coordinatortest.ConsumerHeartbeat("m", 0)).(*kmsg.ConsumerGroupHeartbeatResponse).HeartbeatIntervalMillis), "700")

		one := &kmsg.DescribeConfigsRequest{Resources: []kmsg.DescribeConfigsRequestResource{{ResourceType: coordinatortest.ResourceType("g"), ResourceName: "g", ConfigNames: []string{coordinatortest.SessionConfig}}}}
		if got := w.send(one).(*kmsg.DescribeConfigsResponse).Resources[0].Configs; len(got) != 1 || *got[0].Value != "45000" || !got[0].IsDefault {
			t.Errorf("one entry is described as %+v", got)
		}
		w.ExpectEqual(w.alterConfigs(coordinatortest.AlterConfigs("g "+coordinatortest.HeartbeatConfig)), "NONE")
		w.ExpectEqual(w.describeConfigs("g"), coordinatortest.ShareConfig+"=earliest")
	})
}

func TestResourceIsAlteredAtomically(t *testing.T) {
	withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
		w.Upstream.WithLock(func() { w.Upstream.GroupConfigs = map[string]string{} })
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
			w.ExpectEqual(change+": "+w.alterConfigs(coordinatortest.AlterConfigs(change, "other "+coordinatortest.SessionConfig+"=46000")), change+": "+want+" NONE")
		}
		appends := coordinatortest.AlterConfigs("g " + coordinatortest.SessionConfig + "=50000")
		appends.Resources[0].Configs[0].Op = kmsg.IncrementalAlterConfigOpAppend
		w.ExpectEqual(w.alterConfigs(appends), "INVALID_CONFIG")
		w.ExpectEqual(w.describeConfigs("g", "other")+" "+w.upstreamConfigs(), coordinatortest.SessionConfig+"=46000 map[]")
	})
}

func TestAlterConfigsReplacesGroupConfig(t *testing.T) {
	withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
		w.Upstream.WithLock(func() { w.Upstream.GroupConfigs = map[string]string{} })
		w.ExpectEqual(w.alterConfigs(coordinatortest.AlterConfigs("g "+coordinatortest.HeartbeatConfig+"=700")), "NONE")
		whole := &kmsg.AlterConfigsRequest{ValidateOnly: true, Resources: []kmsg.AlterConfigsRequestResource{{ResourceType: coordinatortest.ResourceType("g"), ResourceName: "g",
			Configs: []kmsg.AlterConfigsRequestResourceConfig{{Name: coordinatortest.SessionConfig, Value: new("50000")}, {Name: coordinatortest.ShareConfig, Value: new("latest")}}}}}
		w.ExpectEqual(w.alterConfigs(whole), "NONE")
		w.ExpectEqual(w.describeConfigs("g"), coordinatortest.HeartbeatConfig+"=700")
		whole.ValidateOnly = false
		w.ExpectEqual(w.alterConfigs(whole), "NONE")
		w.ExpectEqual(w.describeConfigs("g"), coordinatortest.ShareConfig+"=latest "+coordinatortest.SessionConfig+"=50000")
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
			w.Upstream.WithLock(func() { breaks(w.Upstream) })
			w.ExpectEqual(w.alterConfigs(coordinatortest.AlterConfigs("g "+coordinatortest.SessionConfig+"=50000", "orders retention.ms=5")), "NONE "+want)
			w.ExpectEqual(w.alterConfigs(coordinatortest.AlterConfigs("g "+coordinatortest.SessionConfig+"=55000 "+coordinatortest.ShareConfig+"=latest")), want)
			w.ExpectEqual(w.describeConfigs("g", "orders"), coordinatortest.SessionConfig+"=50000 "+want)
		})
	}
}

func TestUpstreamOwnedGroupUsesUpstreamConfig(t *testing.T) {
	withSidecar(t, passthrough, func(w *sidecar) {
		w.Upstream.WithLock(func() { w.Upstream.GroupConfigs = map[string]string{} })
		w.ExpectEqual(w.alterConfigs(coordinatortest.AlterConfigs("g "+coordinatortest.SessionConfig+"=1")), "NONE") // validated against the upstream's limits
		w.ExpectEqual(w.upstreamConfigs(), "map[g "+coordinatortest.SessionConfig+":1]")
		w.ExpectEqual(w.describeConfigs("g"), coordinatortest.SessionConfig+"=1")
	})
}

func TestGroupConfigSurvivesFailover(t *testing.T) {
	withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
		w.ExpectEqual(w.alterConfigs(coordinatortest.AlterConfigs("g "+coordinatortest.SessionConfig+"=50000")), "NONE")
		w.Log.Deliver(replicate.Event{Kind: replicate.Inactive, Term: 1})
		w.Log.Mutex.Lock()
		w.Log.Stored = w.Log.History
		w.Log.Mutex.Unlock()
		w.Log.Deliver(replicate.Event{Kind: replicate.Reset}) // the next coordinator has only the log
		w.Log.Deliver(replicate.Event{Kind: replicate.Active, Term: 2})
		w.ExpectEqual(w.describeConfigs("g"), coordinatortest.SessionConfig+"=50000")
	})
}

// The change may arrive at any step of the migration, and its part for the upstream cluster may take a while.
func TestGroupConfigChangeDuringMigrationIsKept(t *testing.T) {
	const before, after = coordinatortest.SessionConfig + "=50000", coordinatortest.SessionConfig + "=55000"
	for to, modes := range map[string]ownership.Modes{"upstream": coordinatortest.Mirroring, "here": passthrough} {
		for _, change := range []string{"g " + after, "g " + after + " " + coordinatortest.ShareConfig + "=earliest"} {
			for at := time.Duration(0); at < 4*time.Second; at += 150 * time.Millisecond {
				withSidecar(t, modes, func(w *sidecar) {
					w.Upstream.WithLock(func() { w.Upstream.KIP848, w.Upstream.GroupConfigs = true, map[string]string{} })
					w.ExpectEqual(w.SubmitAndWait(commit("orders", 7), time.Second), "NONE")
					w.ExpectEqual(w.alterConfigs(coordinatortest.AlterConfigs("g "+before)), "NONE")
					time.Sleep(10 * time.Second)
					w.Upstream.WithLock(func() {
						w.Upstream.ResponseDelay = func(req kmsg.Request) time.Duration {
							return map[kmsg.Key]time.Duration{
								kmsg.DescribeConfigs: 400 * time.Millisecond, kmsg.IncrementalAlterConfigs: 500 * time.Millisecond,
							}[kmsg.Key(req.Key())]
						}
					})
					f := &fleet{sidecar: w}
					f.requestOwner(to, false)
					time.Sleep(at)
					w.ExpectEqual(w.alterConfigs(coordinatortest.AlterConfigs(change)), "NONE")
					f.awaitOwner(to, migrationTimeout)
					if got := w.describeConfigs("g"); !strings.Contains(got, after) {
						t.Errorf("%q was set %v into the migration to %s, and the group has %q", change, at, to, got)
					}
				})
			}
		}
	}
}

func TestMigrationSkipsOnlyTheConfigThatIsOutOfRange(t *testing.T) {
	const session, heartbeat = coordinatortest.SessionConfig, coordinatortest.HeartbeatConfig
	withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
		w.Upstream.WithLock(func() { w.Upstream.KIP848, w.Upstream.GroupConfigs = true, map[string]string{} })
		w.ExpectEqual(w.SubmitAndWait(commit("orders", 7), time.Second), "NONE")
		w.ExpectEqual(w.alterConfigs(coordinatortest.AlterConfigs("g "+session+"=50000 "+heartbeat+"=500")), "NONE")
		(&fleet{sidecar: w}).migrate("upstream")
		w.ExpectEqual(w.describeConfigs("g"), session+"=50000")
		w.Upstream.WithLock(func() { clear(w.Upstream.GroupConfigs) })
		(&fleet{sidecar: w}).migrate("here")
		w.ExpectEqual(w.describeConfigs("g"), "")
	})
	withSidecar(t, passthrough, func(w *sidecar) {
		w.Upstream.WithLock(func() {
			w.Upstream.KIP848 = true
			w.Upstream.GroupConfigs = map[string]string{"g " + session: "900000", "g " + heartbeat: "6000"}
		})
		(&fleet{sidecar: w}).migrate("here")
		w.ExpectEqual(w.describeConfigs("g"), heartbeat+"=6000")
		if logged := w.LogOutput.String(); !strings.Contains(logged, session) {
			t.Errorf("the log does not name the skipped entry:\n%s", logged)
		}
	})
}
