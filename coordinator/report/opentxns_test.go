package report

import (
	"strings"
	"testing"
	"time"
)

// The transactional ID comes from a client and may contain anything.
func TestAbortCommandIsShellQuoted(t *testing.T) {
	hanging := &Transaction{ID: "it's; reboot"}
	if hint := hanging.abortHint(time.Hour, 7); !strings.HasSuffix(hint, `--transactionalId 'it'\''s; reboot'`) {
		t.Error(hint)
	}
}
