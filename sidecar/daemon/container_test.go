package daemon

import (
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/offset-sidecar/offset-sidecar/sidecar/settings"
)

func TestVolumeOfAnotherUserGetsOwnershipHint(t *testing.T) {
	volume, owner := "/", "user 0"
	if os.Geteuid() == 0 {
		volume, owner = t.TempDir(), "user 1234"
		if err := os.Chown(volume, 1234, 99); err != nil {
			t.Fatal(err)
		}
	}
	config := &settings.Config{DataDir: filepath.Join(volume, "offset-sidecar", "default")}
	if got := ownershipHint(config, fs.ErrPermission); got != "" {
		t.Errorf("outside a container: %s", got)
	}
	config.Admin.ContainerSocket = "@"
	if got := ownershipHint(config, fs.ErrPermission); !strings.Contains(got, volume+" belongs to "+owner) || !strings.Contains(got, "--user") {
		t.Error(got)
	}
	if got := ownershipHint(config, fs.ErrExist); got != "" {
		t.Errorf("hint for an unrelated error: %s", got)
	}
}
