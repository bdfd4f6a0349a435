package admin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"text/tabwriter"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/lag"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
)

// Defaults of /lag/G.
const (
	defaultLagRange = time.Hour
	defaultLagStep  = time.Minute
)

// showLagHistory handles GET /lag/G. ?since= and ?until= (RFC 3339) set the range, and ?step= the sampling interval.
func (s *Server) showLagHistory(w http.ResponseWriter, r *http.Request) {
	id, ok := groupParam(w, r)
	if !ok {
		return
	}
	query := r.URL.Query()
	until, err := parseTimeParam(query.Get("until"), time.Now())
	since, err1 := parseTimeParam(query.Get("since"), until.Add(-defaultLagRange))
	step, err2 := time.ParseDuration(cmp.Or(query.Get("step"), defaultLagStep.String()))
	if err = errors.Join(err, err1, err2); err == nil && !since.Before(until) {
		err = errors.New("since must be before until")
	}
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	ctx, cancel := context.WithTimeout(r.Context(), groupsTimeout)
	defer cancel()
	history, err := s.probe.LagHistory(ctx, id, since, until, step)
	s.respond(w, r, quoteLagHistory(history), err, func(w io.Writer) { writeLagHistory(w, history) })
}

func parseTimeParam(text string, fallback time.Time) (time.Time, error) {
	if text == "" {
		return fallback, nil
	}
	return time.Parse(time.RFC3339, text)
}

// writeLagHistory writes a group's lag over time as a table, oldest first.
func writeLagHistory(w io.Writer, h *lag.History) {
	t := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	fmt.Fprintln(t, "TIME\tLAG")
	for i, at := range h.Moments {
		phrase.Fprintf(t, "%s\t%s\n", phrase.ExactTime(at), formatOptional(h.Lag[i]))
	}
	_ = t.Flush()
	if covered := len(h.Partitions); h.More > 0 {
		phrase.Fprintf(w, "\nThe lag covers only the first %d of %d partitions.\n", covered, covered+h.More)
	}
	if h.Trouble != "" {
		phrase.Fprintf(w, "\nSome past end offsets are unavailable from the upstream cluster: %s\n", h.Trouble)
	}
}
