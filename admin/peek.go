package admin

import (
	"cmp"
	"context"
	"errors"
	"net/http"
	"strconv"
)

// ErrPeekForbidden is returned by Probe.Peek if clients need their own permission to read records.
var ErrPeekForbidden = errors.New(
	"records are not shown with --client-acls upstream; use 'offset-sidecar groups peek' with your own login")

// peekHandler handles GET /peek/G?topic=T&partition=P[&offset=O]. It serves one request at a time, to limit its memory.
func (s *Server) peekHandler() http.HandlerFunc {
	slot := make(chan struct{}, 1)
	return func(w http.ResponseWriter, r *http.Request) {
		id, ok := groupParam(w, r)
		if !ok {
			return
		}
		topic := r.URL.Query().Get("topic")
		partition, err := strconv.ParseUint(r.URL.Query().Get("partition"), 10, 31)
		if topic == "" || err != nil {
			http.Error(w, "topic=TOPIC and partition=NUMBER are required", http.StatusBadRequest)
			return
		}
		offset, err := strconv.ParseUint(cmp.Or(r.URL.Query().Get("offset"), "0"), 10, 63)
		if err != nil {
			http.Error(w, "offset must be a number, such as the field next of the previous page", http.StatusBadRequest)
			return
		}

		ctx, cancel := context.WithTimeout(r.Context(), groupsTimeout)
		defer cancel()
		select {
		case slot <- struct{}{}:
			defer func() { <-slot }()
		case <-ctx.Done():
			http.Error(w, "other requests are reading records; try again", http.StatusServiceUnavailable)
			return
		}
		switch page, err := s.probe.Peek(ctx, id, topic, int32(partition), int64(offset)); {
		case errors.Is(err, ErrPeekForbidden):
			http.Error(w, err.Error(), http.StatusForbidden)
		case err != nil:
			s.respond(w, r, nil, err, nil)
		default:
			w.Header().Set("X-Content-Type-Options", "nosniff")
			writeJSON(w, http.StatusOK, page)
		}
	}
}
