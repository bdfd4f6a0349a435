package main

import (
	"encoding/json"
	"net/url"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/admin"
	"github.com/offset-sidecar/offset-sidecar/coordinator/lag"
	"github.com/offset-sidecar/offset-sidecar/internal/cmdtest"
	"github.com/offset-sidecar/offset-sidecar/internal/devkafka"
	"github.com/offset-sidecar/offset-sidecar/internal/memnet"
)

// The undo command that the dashboard shows can be pasted into a shell, whatever the group's name.
func TestDashboardUndoCommandWorksAsTyped(t *testing.T) {
	kafka := cmdtest.Kafka(t, "", devkafka.DataLimit)
	cmdtest.FillTopic(t, kafka.Addrs()[0], "t")
	_, s := run(t, t.TempDir(), kafka.Addrs(), "--upstream-offsets", "off")
	for _, name := range []string{"orders", "it's $HOME; a \"group\"", "--execute"} {
		cmdtest.Commit(t, s.Addr(), "t", 5, name)
		var history lag.History
		body, err := admin.Fetch(memnet.Net(t), "http://"+s.Status().Admin+"/lag/?format=json&group="+url.QueryEscape(name))
		if err != nil {
			t.Fatal(err)
		}
		if err := json.Unmarshal(body, &history); err != nil || len(history.Undo) != 2 || len(history.Moments) == 0 {
			t.Fatalf("%v %s", err, body)
		}
		last := len(history.Moments) - 1
		if lag := history.Lag[last]; lag == nil || *lag != 10 || history.Trouble != "" {
			t.Errorf("%s", body)
		}
		cmdtest.Commit(t, s.Addr(), "t", 9, name)
		typed := history.Undo[0] + " " + history.Moments[last].Format(time.RFC3339Nano) + " --execute " + history.Undo[1]
		words, err := exec.Command("sh", "-c", `printf '%s\n' `+typed).Output()
		if err != nil {
			t.Fatal(err)
		}
		args := strings.Split(strings.TrimSuffix(string(words), "\n"), "\n")
		if code, out, stderr := call(t, nil, args[1:]...); code != 0 || !strings.Contains(out, "5") {
			t.Errorf("%s: %d %s%s", typed, code, out, stderr)
		}
		if _, out, _ := call(t, nil, "groups", "export", "--bootstrap", s.Addr()); strings.Contains(out, ",9") {
			t.Errorf("%s: %s", typed, out)
		}
	}
}
