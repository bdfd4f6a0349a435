package admin

import (
	"github.com/offset-sidecar/offset-sidecar/coordinator/lag"
	"github.com/offset-sidecar/offset-sidecar/coordinator/report"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
)

// quotedNames has the names in a response, quoted for a shell. The dashboard builds commands from them, so that it needs
// no quoting of its own.
type quotedNames struct {
	Group  string            `json:"group"`  // the group as the last arguments of a command
	Topics map[string]string `json:"topics"` // its topics, by name
}

func newQuotedNames(group string) quotedNames {
	return quotedNames{Group: phrase.GroupArgs(group), Topics: map[string]string{}}
}

// quotedReport is the JSON of /groups/G.
type quotedReport struct {
	*report.Report
	Quoted quotedNames `json:"quoted"` // only from the admin port: its names, quoted for a shell
}

// quoteReport adds the quoted names to a report, which may be nil.
func quoteReport(r *report.Report) *quotedReport {
	if r == nil {
		return nil
	}

	names := newQuotedNames(r.Group)
	for _, o := range r.Offsets {
		names.Topics[o.Topic] = phrase.ShellQuote(o.Topic)
	}
	return &quotedReport{r, names}
}

// quotedLagHistory is the JSON of /lag/G.
type quotedLagHistory struct {
	*lag.History
	Quoted quotedNames `json:"quoted"`
}

// quoteLagHistory adds the quoted names to a history, which may be nil.
func quoteLagHistory(h *lag.History) *quotedLagHistory {
	if h == nil {
		return nil
	}

	names := newQuotedNames(h.Group)
	for _, p := range h.Partitions {
		names.Topics[p.Topic] = phrase.ShellQuote(p.Topic)
	}
	return &quotedLagHistory{h, names}
}
