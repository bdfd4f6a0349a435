package certfile

import (
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestReloaderKeepsTheLastCompleteFileAndWarnsOnce(t *testing.T) {
	const first = "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n"
	const chain = first + first + "a comment\n"
	file := File{"--cert", filepath.Join(t.TempDir(), "cert")}
	write := func(content string) {
		if err := os.WriteFile(file.Path, []byte(content), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	var log strings.Builder
	open := func() (*Reloader[[]byte], error) {
		return NewReloader("certificate", []string{file.Path}, file.Read, slog.New(slog.NewTextHandler(&log, nil)))
	}
	if _, err := open(); err == nil || !strings.Contains(err.Error(), "--cert: open "+file.Path) {
		t.Fatalf("a missing file: %v", err)
	}
	write(first)
	r, err := open()
	if err != nil {
		t.Fatal(err)
	}
	expect := func(want string, warnings, reloads int) {
		t.Helper()
		for range 2 {
			if got := string(r.Get()); got != want {
				t.Errorf("got %q, want %q", got, want)
			}
		}
		if strings.Count(log.String(), "WARN") != warnings || strings.Count(log.String(), "INFO") != reloads {
			t.Errorf("want %d warnings and %d reloads:\n%s", warnings, reloads, log.String())
		}
	}
	expect(first, 0, 0)
	write(first + first[:30])
	expect(first, 1, 0)
	if err := os.Remove(file.Path); err != nil {
		t.Fatal(err)
	}
	expect(first, 1, 0)
	write(chain)
	expect(chain, 1, 1)
	write(first[:30])
	expect(chain, 2, 1)
}
