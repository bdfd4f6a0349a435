package admin

import (
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/offset-sidecar/offset-sidecar/internal/input"
)

func TestLargeRequestIsRefusedWithItsLimit(t *testing.T) {
	echo := limitBody(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		_, _ = io.WriteString(w, r.FormValue("group"))
	}))
	for group, want := range map[string]string{
		"orders": "orders",
		strings.Repeat("x", int(input.Request.Bytes())): "more than 1 MiB",
	} {
		request := httptest.NewRequest("POST", "/trace", strings.NewReader("group="+group))
		request.Header.Set("Content-Type", "application/x-www-form-urlencoded")
		response := httptest.NewRecorder()
		echo.ServeHTTP(response, request)
		if got := response.Body.String(); !strings.HasPrefix(got, want) {
			t.Errorf("got %.100q, want %q", got, want)
		}
	}
}

func TestLargeResponseIsAnErrorInsteadOfBeingCut(t *testing.T) {
	body := strings.NewReader(strings.Repeat("x", int(input.AdminResponse.Bytes())+1))
	_, err := ReadResponse(&http.Response{StatusCode: http.StatusOK, Body: io.NopCloser(body)})
	if err == nil || !strings.Contains(err.Error(), "more than 64 MiB") {
		t.Errorf("got %v, want the limit", err)
	}
}
