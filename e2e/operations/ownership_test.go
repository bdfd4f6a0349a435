//go:build e2e

package operations

import (
	"crypto/sha256"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/offset-sidecar/offset-sidecar/e2e/rig"
)

// describeFiles returns the name, time and checksum of each file in dir.
func describeFiles(t *testing.T, dir string) (text string) {
	rig.Check(t, filepath.WalkDir(dir, func(path string, entry fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		info, err := entry.Info()
		if err != nil {
			return err
		}
		content, _ := os.ReadFile(path) // a directory has none
		text += fmt.Sprintf("%s %v %x\n", path, info.ModTime(), sha256.Sum256(content))
		return nil
	}))
	return text
}

func TestRecoverAsRootLeavesDataToItsOwner(t *testing.T) {
	t.Parallel()
	if os.Geteuid() != 0 {
		t.Skip("needs root")
	}
	const nobody = 65534
	s := rig.NewSidecar(t, "127.0.0.1:1")
	s.Command = func(cmd *exec.Cmd) {
		cmd.SysProcAttr = &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: nobody, Gid: nobody}}
	}
	rig.Check(t, os.Chown(s.Dir, nobody, nobody))
	rig.Check(t, s.Up())
	s.Kill()

	before := describeFiles(t, s.Dir)
	rig.RunCLI(t, []string{"recover", "--data-dir", s.Dir}, "Nothing was changed")
	if after := describeFiles(t, s.Dir); after != before {
		t.Errorf("recover changed the directory from\n%sto\n%s", before, after)
	}
	out, err := rig.TryCLI(t, "recover", "--data-dir", s.Dir, "--execute")
	if err == nil || !strings.Contains(fmt.Sprint(out, err), "sudo -u '#65534'") {
		t.Errorf("want a refusal that names the owner: %s %v", out, err)
	}
	rig.Check(t, s.Up())
	s.Kill()

	// A sidecar with --join quarantines damaged data, but a file of another user is no damage.
	s.Join = "127.0.0.1:1"
	manifest := filepath.Join(s.Dir, "db", "MANIFEST")
	rig.Check(t, os.Chmod(manifest, 0o644))
	rig.Check(t, os.Chown(manifest, 0, 0))
	rig.ExpectStartupFailure(t, s, "chown -R 65534 "+s.Dir)
	if found, _ := filepath.Glob(filepath.Join(s.Dir, "quarantine-*")); len(found) > 0 {
		t.Errorf("intact data was moved to %s", found)
	}
}
