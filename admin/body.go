package admin

import (
	"bytes"
	"io"
	"net/http"

	"github.com/offset-sidecar/offset-sidecar/internal/input"
)

// limitBody refuses a request with too large a body. FormValue would ignore that error, and report a missing parameter.
func limitBody(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.ContentLength != 0 {
			body, err := input.Request.Read(r.Body)
			if err != nil {
				http.Error(w, err.Error(), http.StatusRequestEntityTooLarge)
				return
			}
			r.Body = io.NopCloser(bytes.NewReader(body))
		}
		next.ServeHTTP(w, r)
	})
}
