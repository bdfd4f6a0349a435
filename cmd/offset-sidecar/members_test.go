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
	expectError(t, nil, exit.Usage, "table, json", "members", "-o", "xml")
	expectError(t, nil, exit.Usage, "--admin", "status", "--admin", "off")
	free, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	free.Close()
	expectError(t, nil, exit.Failed, "cannot reach a sidecar at --admin "+free.Addr().String(),
		"status", "--admin", free.Addr().String())
	// --http serves health checks but not /status.
	expectError(t, nil, exit.Failed, "404", "status", "--admin", s.Status().HTTP)
}
