package groups

import (
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/admin"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
)

// A time printed in a table is valid input.
func TestPrintedTimeIsValidInput(t *testing.T) {
	at := time.Now().Truncate(time.Second)
	if got, err := phrase.ParseTime(admin.FormatTime(at), at); err != nil || !got.Equal(at) {
		t.Errorf("ParseTime(%q) = %s, %v; want %s", admin.FormatTime(at), got, err, at)
	}
}
