package ctl

import (
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/admin"
	"github.com/offset-sidecar/offset-sidecar/phrase"
)

// What a table shows can be given back as it is.
func TestAMomentIsTakenAsItIsShown(t *testing.T) {
	at := time.Now().Truncate(time.Second)
	if got, err := phrase.ParseMoment(admin.Clock(at), at); err != nil || !got.Equal(at) {
		t.Errorf("%s is read as %s (%v)", admin.Clock(at), got, err)
	}
}
