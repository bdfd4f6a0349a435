package daemon

import (
	"fmt"
	"io/fs"
	"testing"
)

// reading returns a replacement for os.ReadFile that has these files.
func reading(files map[string]string) func(string) ([]byte, error) {
	return func(path string) ([]byte, error) {
		if text, ok := files[path]; ok {
			return []byte(text), nil
		}
		return nil, fs.ErrNotExist
	}
}

func TestLargeCommandStopsBeforeItsContainerIsFull(t *testing.T) {
	versions := map[string]func(pinned int) map[string]string{
		"version 1": func(pinned int) map[string]string {
			return map[string]string{
				"/proc/self/cgroup":                           "4:memory:/docker/1\n",
				"/sys/fs/cgroup/memory/memory.limit_in_bytes": "268435456\n",
				"/sys/fs/cgroup/memory/memory.stat":           fmt.Sprintf("cache 268435456\nrss %d\ntotal_rss %[1]d\n", pinned),
			}
		},
		"version 2": func(pinned int) map[string]string {
			return map[string]string{
				"/proc/self/cgroup":          "0::/\n",
				"/sys/fs/cgroup/memory.max":  "268435456\n",
				"/sys/fs/cgroup/memory.stat": fmt.Sprintf("anon %d\nfile 268435456\nsock %[1]d\n", pinned/2),
			}
		},
	}
	for version, files := range versions {
		for _, c := range []struct {
			container, command int // MiB
			stops              bool
		}{{220, 170, false}, {230, 170, true}, {250, 20, false}} {
			err := checkCommandMemory(findMemoryCgroup(reading(files(c.container<<20))), int64(c.command<<20))
			if (err != nil) != c.stops {
				t.Errorf("%s: %+v: got %v", version, c, err)
			}
		}
	}
}

func TestLowestCgroupLimitApplies(t *testing.T) {
	for name, c := range map[string]struct {
		files map[string]string
		want  int64
	}{
		"no cgroups": {nil, 0},
		"version 2, in a container": {map[string]string{
			"/proc/self/cgroup":         "0::/\n",
			"/sys/fs/cgroup/memory.max": "268435456\n", "/sys/fs/cgroup/memory.high": "max\n",
		}, 256 << 20},
		"version 2, lower limit in an ancestor": {map[string]string{
			"/proc/self/cgroup": "0::/kubepods.slice/pod1/app\n",
			"/sys/fs/cgroup/kubepods.slice/pod1/app/memory.max": "max\n",
			"/sys/fs/cgroup/kubepods.slice/pod1/memory.max":     "1073741824\n",
			"/sys/fs/cgroup/kubepods.slice/memory.max":          "max\n",
		}, 1 << 30},
		"version 2, memory.high below memory.max": {map[string]string{
			"/proc/self/cgroup":             "0::/app\n",
			"/sys/fs/cgroup/app/memory.max": "268435456\n", "/sys/fs/cgroup/app/memory.high": "201326592\n",
		}, 192 << 20},
		"version 1, in a container that sees the host's path": {map[string]string{
			"/proc/self/cgroup":                           "9:name=systemd:/docker/1\n5:cpu,cpuacct:/docker/1\n4:memory:/docker/1\n0::/docker/1\n",
			"/sys/fs/cgroup/memory/memory.limit_in_bytes": "268435456\n",
		}, 256 << 20},
		"version 1, without a limit": {map[string]string{
			"/proc/self/cgroup":                           "4:memory:/\n",
			"/sys/fs/cgroup/memory/memory.limit_in_bytes": "9223372036854771712\n",
		}, 0},
	} {
		got := findMemoryCgroup(reading(c.files)).limit
		if got != c.want {
			t.Errorf("%s: got %d, want %d", name, got, c.want)
		}
	}
}

func TestGoGetsMostOfTheMemory(t *testing.T) {
	for limit, want := range map[int64]int64{256 << 20: 224 << 20, 64 << 20: 40 << 20, 32 << 20: 16 << 20, 1 << 30: 896 << 20} {
		if got := goMemoryLimit(limit); got != want {
			t.Errorf("goMemoryLimit(%d MiB) = %d MiB, want %d", limit>>20, got>>20, want>>20)
		}
	}
}

// Under a low file limit, a million offsets need about 500 files. Each client needs four.
func TestFilesAreSharedBetweenTheDatabaseAndClients(t *testing.T) {
	for _, c := range []struct{ files, maxConnections, database, connections int }{
		{1024, 4096, 512, 96},
		{4096, 4096, 1024, 736},
		{1024, 10, 856, 10},
		{1 << 20, 4096, 1<<20 - reservedFiles - 4096*filesPerClient, 4096},
		{64, 4096, 32, 1},
	} {
		if database, connections := splitFileLimit(c.files, c.maxConnections); database != c.database || connections != c.connections {
			t.Errorf("limit of %d files: got %d database files and %d clients, want %d and %d",
				c.files, database, connections, c.database, c.connections)
		}
	}
}
