package main

import (
	"encoding/json"
	"net"
	"strings"
	"testing"

	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/exit"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/status"
)

func TestStatusAndMembersCommands(t *testing.T) {
	i := start(t, nil, ephemeral("dev")...)
	s := i.sidecar(t)
	admin := s.Status().Admin
	code, out, stderr := call(t, nil, "status", "--admin", admin)
	if code != 0 || !strings.HasPrefix(out, "1 voter, in sync, active is this sidecar, "+status.ShortID(s.Status().NodeID)) || !strings.Contains(out, s.Addr()) {
		t.Errorf("%d %s%s", code, out, stderr)
	}
	code, out, stderr = call(t, []string{"OFFSET_SIDECAR_ADMIN=" + admin}, "members")
	if code != 0 || !strings.Contains(out, status.ShortID(s.Status().NodeID)+" *") {
		t.Errorf("%d %s%s", code, out, stderr)
	}
	code, out, stderr = call(t, nil, "members", "--admin", admin, "-o", "json")
	var m status.Members
	if err := json.Unmarshal([]byte(out), &m); code != 0 || err != nil || len(m.Members) != 1 || m.Members[0].ID != s.Status().NodeID {
		t.Errorf("%d %v %s%s", code, err, out, stderr)
	}
	if code, _, stderr := call(t, nil, "members", "-o", "xml"); code != exit.Usage || !strings.Contains(stderr, "table, json") {
		t.Errorf("%d %s", code, stderr)
	}
	if code, _, stderr := call(t, nil, "status", "--admin", "off"); code != exit.Usage || !strings.Contains(stderr, "--admin") {
		t.Errorf("%d %s", code, stderr)
	}
	free, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	free.Close()
	if code, _, stderr := call(t, nil, "status", "--admin", free.Addr().String()); code != exit.Failed || !strings.Contains(stderr, "cannot reach a sidecar at --admin "+free.Addr().String()) {
		t.Errorf("%d %s", code, stderr)
	}
	// --http serves health checks but not /status.
	if code, _, stderr := call(t, nil, "status", "--admin", s.Status().HTTP); code != exit.Failed || !strings.Contains(stderr, "404") {
		t.Errorf("%d %s", code, stderr)
	}
}
