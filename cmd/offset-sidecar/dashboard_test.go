package main

import (
	"bufio"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/offset-sidecar/offset-sidecar/coordinator/report"
	"github.com/offset-sidecar/offset-sidecar/internal/cmdtest"
	"github.com/offset-sidecar/offset-sidecar/internal/devkafka"
	"github.com/offset-sidecar/offset-sidecar/internal/memnet"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
)

func TestReportsIncludeActivity(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		kafka := cmdtest.Kafka(t, "", devkafka.DataLimit)
		cmdtest.FillTopic(t, kafka.Addrs()[0], "t")
		_, s := run(t, t.TempDir(), kafka.Addrs(), "--upstream-offsets", "off", "--lag-every", "1s")
		cmdtest.Commit(t, s.Addr(), "t", 5, "g")
		wait.For(t, "the group's activity", func() bool {
			all, one := report.List{}, report.Report{}
			cmdtest.GetJSON(t, "http://"+s.Status().Admin+"/groups?format=json", &all)
			cmdtest.GetJSON(t, "http://"+s.Status().Admin+"/groups/g?format=json", &one)
			return all.Groups[0].Activity != nil && one.Activity != nil && one.Activity.Rates != nil
		})
	})
}

func TestDashboardOffersRecordsOnlyWithoutClientACLs(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		kafka := cmdtest.Kafka(t, "", devkafka.DataLimit)
		token := filepath.Join(t.TempDir(), "token")
		if err := os.WriteFile(token, []byte(strings.Repeat("0123456789abcdef", 4)), 0o600); err != nil {
			t.Fatal(err)
		}
		for _, mode := range []string{"off", "upstream"} {
			_, s := run(t, t.TempDir(), kafka.Addrs(), "--upstream-offsets", "off", "--client-acls", mode,
				"--join-token-file", token)
			resp, err := cmdtest.HTTP(t).Get("http://" + s.Status().Admin + "/live")
			if err != nil {
				t.Fatal(err)
			}
			lines := bufio.NewScanner(resp.Body)
			lines.Scan() // the event's name
			lines.Scan()
			resp.Body.Close()
			want := fmt.Sprintf(`"peek_allowed":%t,"peek_command":"offset-sidecar groups peek --bootstrap %s --admin %s"`,
				mode == "off", s.Addr(), s.Status().Admin)
			want += fmt.Sprintf(`,"doctor_command":"offset-sidecar doctor --admin %s"`, s.Status().Admin)
			if !strings.Contains(lines.Text(), want) {
				t.Errorf("got %s, want %s", lines.Text(), want)
			}
		}
	})
}
