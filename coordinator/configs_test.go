package coordinator

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/replicate"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// Tests of group configs. "g" is a group and "orders" is a topic.

const (
	sessionConfig   = "consumer.session.timeout.ms"
	heartbeatConfig = "consumer.heartbeat.interval.ms"
	shareConfig     = "share.auto.offset.reset"
)

// configure rejects the value "wrong". It also rejects group resources unless the fake upstream supports group configs.
func (e *fakeUpstream) configure(req kmsg.Request) kmsg.Response {
	set := func(resource string, values map[string]*string, only bool) int16 {
		for _, value := range values {
			if e.configs == nil || *value == "wrong" {
				return kerr.InvalidRequest.Code
			}
		}
		for name, value := range values {
			if !only {
				e.configs[resource+" "+name] = *value
			}
		}
		return 0
	}
	switch req := req.(type) {
	case *kmsg.IncrementalAlterConfigsRequest:
		resp := &kmsg.IncrementalAlterConfigsResponse{}
		for _, r := range slices.Backward(req.Resources) { // Kafka does not preserve the order
			values := map[string]*string{}
			for _, c := range r.Configs {
				values[c.Name] = c.Value
			}
			resp.Resources = append(resp.Resources, kmsg.IncrementalAlterConfigsResponseResource{ResourceType: r.ResourceType, ResourceName: r.ResourceName, ErrorCode: set(r.ResourceName, values, req.ValidateOnly)})
		}
		return resp
	case *kmsg.AlterConfigsRequest:
		resp := &kmsg.AlterConfigsResponse{}
		for _, r := range req.Resources {
			values := map[string]*string{}
			for _, c := range r.Configs {
				values[c.Name] = c.Value
			}
			resp.Resources = append(resp.Resources, kmsg.AlterConfigsResponseResource{ResourceType: r.ResourceType, ResourceName: r.ResourceName, ErrorCode: set(r.ResourceName, values, req.ValidateOnly)})
		}
		return resp
	}
	resp := &kmsg.DescribeConfigsResponse{}
	for _, r := range req.(*kmsg.DescribeConfigsRequest).Resources {
		answer := kmsg.DescribeConfigsResponseResource{ResourceType: r.ResourceType, ResourceName: r.ResourceName}
		if e.configs == nil {
			answer.ErrorCode = kerr.InvalidRequest.Code
		}
		for _, key := range slices.Sorted(maps.Keys(e.configs)) {
			if name, of := strings.CutPrefix(key, r.ResourceName+" "); of && (r.ConfigNames == nil || slices.Contains(r.ConfigNames, name)) {
				answer.Configs = append(answer.Configs, kmsg.DescribeConfigsResponseResourceConfig{Name: name, Value: new(e.configs[key])})
			}
		}
		resp.Resources = append(resp.Resources, answer)
	}
	return resp
}

func resourceType(name string) kmsg.ConfigResourceType {
	if name == "orders" {
		return kmsg.ConfigResourceTypeTopic
	}
	return kmsg.ConfigResourceTypeGroupConfig
}

// altering builds a request from resources written as "g name=value name". A name without a value is deleted.
func altering(resources ...string) *kmsg.IncrementalAlterConfigsRequest {
	req := kmsg.NewPtrIncrementalAlterConfigsRequest()
	for _, text := range resources {
		words := strings.Split(text, " ")
		r := kmsg.IncrementalAlterConfigsRequestResource{ResourceType: resourceType(words[0]), ResourceName: words[0]}
		for _, word := range words[1:] {
			c := kmsg.IncrementalAlterConfigsRequestResourceConfig{Name: word, Op: kmsg.IncrementalAlterConfigOpDelete}
			if name, value, sets := strings.Cut(word, "="); sets {
				c.Name, c.Value, c.Op = name, &value, kmsg.IncrementalAlterConfigOpSet
			}
			r.Configs = append(r.Configs, c)
		}
		req.Resources = append(req.Resources, r)
	}
	return req
}

func (w *mirrored) answered(req kmsg.Request) kmsg.Response {
	w.client++
	return (&rider{fleet: &fleet{mirrored: w}, session: newSession(w.Coordinator, w.client)}).ask(req)
}

// alters returns the outcome for each resource.
func (w *mirrored) alters(req kmsg.Request) string {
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
func (w *mirrored) configured(resources ...string) string {
	req := kmsg.NewPtrDescribeConfigsRequest()
	for _, name := range resources {
		req.Resources = append(req.Resources, kmsg.DescribeConfigsRequestResource{ResourceType: resourceType(name), ResourceName: name})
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

func (w *mirrored) configuredThere() (all string) {
	w.there.set(func() { all = fmt.Sprint(w.there.configs) })
	return all
}

func TestGroupConfigIsStoredLocallyAndUpstream(t *testing.T) {
	withMirror(t, always, func(w *mirrored) {
		w.there.set(func() { w.there.configs = map[string]string{"g " + sessionConfig: "1"} })
		w.is(w.configured("g"), "") // that config has no local effect
		req := altering("g "+heartbeatConfig+"=700 "+shareConfig+"=earliest", "orders retention.ms=5")
		req.ValidateOnly = true
		w.is(w.alters(req), "NONE NONE")
		w.is(w.configured("g", "orders"), "")
		req.ValidateOnly = false
		w.is(w.alters(req), "NONE NONE")
		w.is(w.configuredThere(), "map[g "+sessionConfig+":1 g "+shareConfig+":earliest orders retention.ms:5]")
		w.is(w.configured("g", "orders"), shareConfig+"=earliest "+heartbeatConfig+"=700 retention.ms=5")
		w.is(fmt.Sprint(w.answered(consumerBeat("m", 0)).(*kmsg.ConsumerGroupHeartbeatResponse).HeartbeatIntervalMillis), "700")

		one := &kmsg.DescribeConfigsRequest{Resources: []kmsg.DescribeConfigsRequestResource{{ResourceType: resourceType("g"), ResourceName: "g", ConfigNames: []string{sessionConfig}}}}
		if got := w.answered(one).(*kmsg.DescribeConfigsResponse).Resources[0].Configs; len(got) != 1 || *got[0].Value != "45000" || !got[0].IsDefault {
			t.Errorf("one entry is described as %+v", got)
		}
		w.is(w.alters(altering("g "+heartbeatConfig)), "NONE")
		w.is(w.configured("g"), shareConfig+"=earliest")
	})
}

func TestResourceIsAlteredAtomically(t *testing.T) {
	withMirror(t, always, func(w *mirrored) {
		w.there.set(func() { w.there.configs = map[string]string{} })
		share := " " + shareConfig + "=earliest"
		for change, want := range map[string]string{
			"g " + sessionConfig + "=1" + share:                                "INVALID_CONFIG",
			"g " + sessionConfig + "=soon" + share:                             "INVALID_CONFIG",
			"g consumer.unknown=1" + share:                                     "INVALID_CONFIG",
			" " + sessionConfig + "=50000" + share:                             "INVALID_CONFIG",
			"g " + sessionConfig + "=50000 " + sessionConfig + share:           "INVALID_REQUEST",
			"g " + sessionConfig + "=50000 " + shareConfig + "=wrong":          "INVALID_REQUEST",
			"g " + sessionConfig + "=50000 streams.num.standby.replicas=wrong": "INVALID_REQUEST",
		} {
			w.is(change+": "+w.alters(altering(change, "other "+sessionConfig+"=46000")), change+": "+want+" NONE")
		}
		appends := altering("g " + sessionConfig + "=50000")
		appends.Resources[0].Configs[0].Op = kmsg.IncrementalAlterConfigOpAppend
		w.is(w.alters(appends), "INVALID_CONFIG")
		w.is(w.configured("g", "other")+" "+w.configuredThere(), sessionConfig+"=46000 map[]")
	})
}

func TestAlterConfigsReplacesGroupConfig(t *testing.T) {
	withMirror(t, always, func(w *mirrored) {
		w.there.set(func() { w.there.configs = map[string]string{} })
		w.is(w.alters(altering("g "+heartbeatConfig+"=700")), "NONE")
		whole := &kmsg.AlterConfigsRequest{ValidateOnly: true, Resources: []kmsg.AlterConfigsRequestResource{{ResourceType: resourceType("g"), ResourceName: "g",
			Configs: []kmsg.AlterConfigsRequestResourceConfig{{Name: sessionConfig, Value: new("50000")}, {Name: shareConfig, Value: new("latest")}}}}}
		w.is(w.alters(whole), "NONE")
		w.is(w.configured("g"), heartbeatConfig+"=700")
		whole.ValidateOnly = false
		w.is(w.alters(whole), "NONE")
		w.is(w.configured("g"), shareConfig+"=latest "+sessionConfig+"=50000")
	})
}

func TestLocalGroupConfigNeedsNoUpstream(t *testing.T) {
	for want, breaks := range map[string]func(e *fakeUpstream){
		"REQUEST_TIMED_OUT": func(e *fakeUpstream) { e.down = true },
		"REQUEST_TIMED_OUT ": func(e *fakeUpstream) {
			e.slow = map[string]time.Duration{"DescribeConfigs": time.Hour, "IncrementalAlterConfigs": time.Hour}
		},
		"INVALID_REQUEST": func(*fakeUpstream) {}, // Kafka before 4.0
	} {
		withMirror(t, always, func(w *mirrored) {
			want = strings.TrimSpace(want)
			w.there.set(func() { breaks(w.there) })
			w.is(w.alters(altering("g "+sessionConfig+"=50000", "orders retention.ms=5")), "NONE "+want)
			w.is(w.alters(altering("g "+sessionConfig+"=55000 "+shareConfig+"=latest")), want)
			w.is(w.configured("g", "orders"), sessionConfig+"=50000 "+want)
		})
	}
}

func TestUpstreamOwnedGroupUsesUpstreamConfig(t *testing.T) {
	withMirror(t, passing, func(w *mirrored) {
		w.there.set(func() { w.there.configs = map[string]string{} })
		w.is(w.alters(altering("g "+sessionConfig+"=1")), "NONE") // validated against the upstream's limits
		w.is(w.configuredThere(), "map[g "+sessionConfig+":1]")
		w.is(w.configured("g"), sessionConfig+"=1")
	})
}

func TestGroupConfigSurvivesFailover(t *testing.T) {
	withMirror(t, always, func(w *mirrored) {
		w.is(w.alters(altering("g "+sessionConfig+"=50000")), "NONE")
		w.log.event(replicate.Event{Kind: replicate.Inactive, Term: 1})
		w.log.mu.Lock()
		w.log.stored = w.log.past
		w.log.mu.Unlock()
		w.log.event(replicate.Event{Kind: replicate.Reset}) // the next coordinator has only the log
		w.log.event(replicate.Event{Kind: replicate.Active, Term: 2})
		w.is(w.configured("g"), sessionConfig+"=50000")
	})
}

func TestUnreplicatedConfigIsNotAcknowledged(t *testing.T) {
	withReplicas(t, 2, func(l *ledger) {
		a, b := l.replicas[0], l.replicas[1]
		altered := newSession(a.c, 1).submit(altering("g " + sessionConfig + "=50000"))
		a.mustAppend()
		altered.is(t, "parked")
		l.failover(b, 0)
		altered.is(t, ErrInactive.Error())
	})
}
