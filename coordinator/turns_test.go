package coordinator

import (
	"encoding/json"
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/lag"
	"github.com/offset-sidecar/offset-sidecar/coordinator/report"
	"github.com/offset-sidecar/offset-sidecar/replicate"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// withManyGroups runs a test with n groups that have one offset each.
func withManyGroups(t *testing.T, n int, test func(c *Coordinator, h *manualLog, ids []string)) {
	t.Helper()
	bubble(t, &onlyOrders{}, func(c *Coordinator, h *manualLog) {
		ids := make([]string, n)
		for i := range ids {
			ids[i] = fmt.Sprintf("group-%05d", i)
		}
		c.onLoop(func() {
			scratch := group.NewState(group.DefaultConfig())
			scratch.Activate(time.Now(), 1)
			for i, id := range ids {
				for _, r := range scratch.Step(time.Now(), group.Input{Call: 1, Request: commitTo(id, int64(i)), Topics: &onlyOrders{}}).Records {
					c.state.Apply(r)
				}
			}
		})
		test(c, h, ids)
	})
}

func TestShareGroupsCanBeListedWithoutAnUpstreamCluster(t *testing.T) {
	withManyGroups(t, 1, func(c *Coordinator, h *manualLog, _ []string) {
		result := newSession(c, 1).Submit(&kmsg.ListGroupsRequest{Version: 5, TypesFilter: []string{"share"}})
		synctest.Sleep(time.Second)
		if resp, ok := result.Response.(*kmsg.ListGroupsResponse); !ok || resp.ErrorCode != 0 || len(resp.Groups) != 0 {
			t.Errorf("got %v, want an empty list", result)
		}
	})
}

func commitTo(id string, offset int64) kmsg.Request {
	req := commit("orders", offset).(*kmsg.OffsetCommitRequest)
	req.Group = id
	return req
}

// aboutAll lists the requests that cover all groups, each with a way to get the group IDs from its response.
var aboutAll = map[string]struct {
	ask  func(ids []string) kmsg.Request
	told func(kmsg.Response) []string
}{
	"report": {func([]string) kmsg.Request {
		r := kmsg.NewPtrDescribeConfigsRequest()
		r.Resources = []kmsg.DescribeConfigsRequestResource{{ResourceType: 32, ConfigNames: []string{api.ReportConfig}}}
		return r
	}, func(r kmsg.Response) (ids []string) {
		all := report.List{}
		if json.Unmarshal([]byte(*r.(*kmsg.DescribeConfigsResponse).Resources[0].Configs[0].Value), &all) != nil {
			return nil
		}
		for _, g := range all.Groups {
			ids = append(ids, g.Group)
		}
		return ids
	}},
	"ListGroups": {func([]string) kmsg.Request { return kmsg.NewPtrListGroupsRequest() }, func(r kmsg.Response) (ids []string) {
		for _, g := range r.(*kmsg.ListGroupsResponse).Groups {
			ids = append(ids, g.Group)
		}
		return ids
	}},
	"DescribeGroups": {func(ids []string) kmsg.Request {
		r := kmsg.NewPtrDescribeGroupsRequest()
		r.Groups = ids
		return r
	}, func(r kmsg.Response) (ids []string) {
		for _, g := range r.(*kmsg.DescribeGroupsResponse).Groups {
			if g.State == "Empty" {
				ids = append(ids, g.Group)
			}
		}
		return ids
	}},
	"OffsetFetch": {func(ids []string) kmsg.Request {
		r := kmsg.NewPtrOffsetFetchRequest()
		r.Version = 8
		for _, id := range ids {
			r.Groups = append(r.Groups, kmsg.OffsetFetchRequestGroup{Group: id})
		}
		return r
	}, func(r kmsg.Response) (ids []string) {
		for i, g := range r.(*kmsg.OffsetFetchResponse).Groups {
			if len(g.Topics) == 1 && g.Topics[0].Partitions[0].Offset == int64(i) {
				ids = append(ids, g.Group)
			}
		}
		return ids
	}},
}

// A request for all groups returns all of them, and a later commit is executed before it completes.
func TestReadingAllGroupsDoesNotDelayCommits(t *testing.T) {
	for name, question := range aboutAll {
		t.Run(name, func(t *testing.T) {
			withManyGroups(t, 2*maxTurnGroups, func(c *Coordinator, h *manualLog, ids []string) {
				order := make(chan string, 2)
				ask := func(id byte, what string, req kmsg.Request) (told chan kmsg.Response) {
					told = make(chan kmsg.Response, 1)
					c.Submit(&Request{Body: req, Client: group.Client{Session: group.Session{id}, Ordinal: 1}, Term: 1, Done: func(r kmsg.Response, _ error) {
						order <- what
						told <- r
					}})
					return told
				}
				all := ask(1, "all", question.ask(ids))
				ask(2, "commit", commit("orders", 7))
				h.Applied(<-h.Offered)
				if first := <-order; first != "commit" {
					h.T.Errorf("the first response is about %s", first)
				}
				got := slices.DeleteFunc(question.told(<-all), func(id string) bool { return id == "g" })
				if !slices.Equal(got, ids) {
					h.T.Errorf("%d groups are told, of %d, or in another order", len(got), len(ids))
				}
			})
		})
	}
}

// A response that is built in pieces is abandoned when its activation ends, and the request is requeued.
func TestReadingAllGroupsEndsWithActivation(t *testing.T) {
	for name, question := range aboutAll {
		t.Run(name, func(t *testing.T) {
			withManyGroups(t, 2*maxTurnGroups, func(c *Coordinator, h *manualLog, ids []string) {
				h.HoldBarriers = true // no read barrier completes
				a := newSession(c, 1).Submit(question.ask(ids))
				if name != "report" { // reports need no read barrier
					synctest.Wait()
					time.Sleep(time.Second)
					a.Expect(h.T, "parked")
				}
				h.Deliver(replicate.Event{Kind: replicate.Inactive, Term: 1})
				time.Sleep(time.Second)
				a.Expect(h.T, ErrInactive.Error())
			})
		})
	}
}

func TestReportListsFirstGroupsByName(t *testing.T) {
	withManyGroups(t, 2*lag.MaxReportedGroups+5000, func(c *Coordinator, h *manualLog, ids []string) {
		all := &report.List{}
		if !c.fillReportList(t.Context(), 1, all) {
			h.T.Fatal("it did not come to the end")
		}
		if len(all.Groups) != lag.MaxReportedGroups || all.More != len(ids)-lag.MaxReportedGroups || all.Groups[lag.MaxReportedGroups-1].Group != ids[lag.MaxReportedGroups-1] {
			h.T.Errorf("%d groups and %d more, to %s", len(all.Groups), all.More, all.Groups[len(all.Groups)-1].Group)
		}
	})
}

// The pieces of a response share the size limit of an unsplit one.
func TestSplitResponseKeepsSizeLimit(t *testing.T) {
	bubble(t, &onlyOrders{}, func(c *Coordinator, h *manualLog) {
		req := commit("orders", 7).(*kmsg.OffsetCommitRequest)
		note := string(make([]byte, 4096))
		req.Topics[0].Partitions[0].Metadata = &note
		s := newSession(c, 1)
		s.Submit(req)
		h.Applied(h.MustTake())
		ask := kmsg.NewPtrOffsetFetchRequest()
		ask.Version, ask.Groups = 8, slices.Repeat([]kmsg.OffsetFetchRequestGroup{{Group: "g"}}, 20_000)
		a := s.Submit(ask)
		synctest.Sleep(time.Second)
		groups := a.Response.(*kmsg.OffsetFetchResponse).Groups
		if len(groups) != 20_000 || groups[10_000].ErrorCode != 0 || errorName(groups[19_999].ErrorCode) != "UNKNOWN_SERVER_ERROR" {
			h.T.Errorf("%d groups", len(groups))
		}
	})
}
