package atomicfile

import (
	"errors"
	"os"
	"path/filepath"
	"testing"
)

func TestFileIsReplacedWhollyOrNotAtAll(t *testing.T) {
	for name, c := range map[string]struct {
		prepare           func(*os.File) error
		want              string
		fails, mayRewrite bool
	}{
		"success":        {prepare: func(*os.File) error { return nil }, want: "new"},
		"failed write":   {prepare: (*os.File).Close, want: "old", fails: true},
		"failed prepare": {func(*os.File) error { return os.ErrPermission }, "old", true, true},
		"failed rename":  {func(tmp *os.File) error { return os.Remove(tmp.Name()) }, "old", true, true},
	} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			path := filepath.Join(dir, "file")
			if err := os.WriteFile(path, []byte("old"), 0o600); err != nil {
				t.Fatal(err)
			}

			err := Replace(path, []byte("new"), c.prepare)
			if (err != nil) != c.fails || errors.Is(err, ErrCannotReplace) != c.mayRewrite {
				t.Errorf("got the error %v; want one: %v, of the kind ErrCannotReplace: %v", err, c.fails, c.mayRewrite)
			}
			if got, _ := os.ReadFile(path); string(got) != c.want {
				t.Errorf("the file has %q, want %q", got, c.want)
			}
			if left, _ := os.ReadDir(dir); len(left) != 1 {
				t.Errorf("the directory has %v, want only the file", left)
			}
		})
	}
}
