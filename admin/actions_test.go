package admin_test

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"net"
	"net/http"
	"strings"
	"testing"

	"github.com/offset-sidecar/offset-sidecar/admin"
)

func post(t *testing.T, url string, header ...string) (int, string) {
	t.Helper()
	req, err := http.NewRequest("POST", url, nil)
	if err != nil {
		t.Fatal(err)
	}
	for i := 0; i < len(header); i += 2 {
		req.Header.Set(header[i], header[i+1])
	}
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	body, _ := io.ReadAll(resp.Body)
	return resp.StatusCode, string(body)
}

func TestActionsRejectForgedRequests(t *testing.T) {
	probe, done := healthy(), 0
	probe.Actions = admin.Actions{Quit: true, Shutdown: func() { done++ }, StepDown: func(context.Context) (string, error) { done++; return "", nil }}
	_, base := serve(t, probe)
	for _, route := range []string{"/handover", "/shutdown"} {
		if code, body := post(t, base+route); code != 403 || !strings.Contains(body, admin.ActionHeader) {
			t.Errorf("%s without the header: %d %s", route, code, body)
		}
	}
	for _, route := range []string{"/handover", "/shutdown", "/quitquitquit"} {
		if code, body := post(t, base+route, admin.ActionHeader, "a", "Origin", "http://web.example"); code != 403 {
			t.Errorf("%s from a web page: %d %s", route, code, body)
		}
		if code, body := get(t, base+route); code != 405 {
			t.Errorf("GET %s: %d %s", route, code, body)
		}
	}
	if done != 0 {
		t.Errorf("%d forged requests were executed", done)
	}
	if code, body := post(t, base+"/quitquitquit"); code != 200 || done != 1 {
		t.Errorf("/quitquitquit: %d %s", code, body)
	}
}

func TestStepDownReportsItsResult(t *testing.T) {
	probe := healthy()
	var failed error
	probe.Actions.StepDown = func(context.Context) (string, error) { return "done", failed }
	_, base := serve(t, probe)
	if code, body := post(t, base+"/handover", admin.ActionHeader, "a"); code != 200 || body != "done\n" {
		t.Errorf("%d %s", code, body)
	}
	failed = errors.New("no leader")
	if code, body := post(t, base+"/handover", admin.ActionHeader, "a"); code != 503 || body != "no leader\n" {
		t.Errorf("%d %s", code, body)
	}
}

func TestShutdownRespondsWhenComplete(t *testing.T) {
	for want, failed := range map[int]error{200: nil, 500: errors.New("the disk is gone")} {
		l, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		probe, requested := healthy(), make(chan struct{})
		probe.Actions.Shutdown = func() { close(requested) }
		s := admin.Serve(nil, l, probe, slog.New(slog.DiscardHandler))
		go func() {
			<-requested
			s.Close()
			s.FinishShutdown(failed)
		}()
		if code, body := post(t, "http://"+l.Addr().String()+"/shutdown", admin.ActionHeader, "a"); code != want ||
			failed != nil && body != failed.Error()+"\n" {
			t.Errorf("%d %s", code, body)
		}
	}
}
