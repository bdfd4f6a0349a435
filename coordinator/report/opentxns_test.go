package report

import (
	"strings"
	"testing"
	"time"
)

// The transactional ID comes from a client and may contain anything.
func TestAbortCommandIsShellQuoted(t *testing.T) {
	hangs := &Transaction{ID: "it's; reboot"}
	if said := hangs.abortHint(time.Hour, 7); !strings.HasSuffix(said, `--transactionalId 'it'\''s; reboot'`) {
		t.Error(said)
	}
}
