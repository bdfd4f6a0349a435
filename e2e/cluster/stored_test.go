//go:build e2e

package cluster

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/backfill/rangefile"
	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
	"github.com/offset-sidecar/offset-sidecar/e2e/rig"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
)

// Whatever a release has stored opens whole. In each test here, a release writes and stops, and this version reads.

// The first releases that store each kind of data.
const (
	firstRelease       = "0.1.0"
	firstWithKIP848    = "0.2.0"
	firstWithPauses    = "0.3.0"
	firstWithPauseCopy = "0.4.0"
	firstWithRanges    = "0.7.0"
)

// release is one test of a release.
type release struct {
	*testing.T
	version, binary string
	kafka           *lab.Kafka
	name            string // of its topic and its cluster, and of a group that reads it; the start of other groups' names
}

// forReleasesFrom runs a test with a release and each later one. Its topic has two partitions, with ten records in the
// first.
func forReleasesFrom(t *testing.T, first string, test func(*release)) {
	t.Parallel()
	all := lab.Releases()
	for _, version := range all[slices.Index(all, first):] {
		t.Run(version, func(t *testing.T) {
			r := &release{T: t, version: version, binary: rig.BuildVersion(t, version)}
			r.kafka = rig.SharedKafka(t, lab.Newest)
			r.name = rig.CreateTopic(t, r.kafka, fmt.Sprint("stored-", time.Now().UnixNano()), 2)

			producer := rig.NewClient(t, r.kafka.Addrs(), kgo.RecordPartitioner(kgo.ManualPartitioner()))
			for range 10 {
				rig.Check(t, producer.ProduceSync(rig.Context(t), &kgo.Record{Topic: r.name}).FirstErr())
			}
			test(r)
		})
	}
}

func (r *release) isAtLeast(version string) bool {
	return slices.Index(lab.Releases(), r.version) >= slices.Index(lab.Releases(), version)
}

// start starts three sidecars of the release. Their next start is with this version.
func (r *release) start(expect int, flags ...string) *lab.Cluster {
	c := rig.NewNamedCluster(r.T, r.name, r.kafka.Addrs(), 3, expect, flags...)
	for _, s := range c.Sidecars {
		s.Command = func(cmd *exec.Cmd) { cmd.Path = r.binary }
	}
	rig.Check(r.T, c.Up(3))
	for _, s := range c.Sidecars {
		s.Command = nil
	}
	return c
}

// groups runs one of the release's 'groups' commands.
func (r *release) groups(addr string, args ...string) string {
	r.Helper()
	out, err := lab.Run(nil, r.binary, slices.Concat([]string{"groups"}, args, []string{"--bootstrap", addr})...)
	rig.Check(r.T, err)
	return out
}

// commit stores an offset with metadata in both partitions.
func (r *release) commit(admin *kadm.Client, group string, offset int64) {
	r.Helper()
	var offsets kadm.Offsets
	offsets.Add(kadm.Offset{Topic: r.name, At: offset, LeaderEpoch: 0, Metadata: fmt.Sprint("née ", offset)})
	offsets.Add(kadm.Offset{Topic: r.name, Partition: 1, LeaderEpoch: -1})
	wait.NoError(r.T, func() error { return admin.CommitAllOffsets(rig.Context(r.T), group, offsets) })
}

// state returns the offsets of groups, as a client sees them.
func (r *release) state(admin *kadm.Client, groups ...string) (string, error) {
	var text strings.Builder
	for _, group := range groups {
		offsets, err := admin.FetchOffsets(rig.Context(r.T), group)
		if err != nil {
			return "", err
		}
		for _, o := range offsets.Sorted() {
			fmt.Fprintln(&text, group, o.Topic, o.Partition, o.At, o.LeaderEpoch, o.Metadata, o.Err)
		}
	}
	return text.String(), nil
}

func (r *release) waitForState(admin *kadm.Client, want string, groups ...string) {
	r.Helper()
	wait.NoError(r.T, func() error {
		got, err := r.state(admin, groups...)
		if err == nil && got != want {
			err = fmt.Errorf("the offsets are\n%swant\n%s", got, want)
		}
		return err
	})
}

// join adds a member whose session outlasts a restart of all sidecars, and returns its id. Its client can be cut off,
// so that it does not join again.
func (r *release) join(addr, group string, options ...kgo.Opt) (id string, cutOff func()) {
	var isCutOff atomic.Bool
	dial := func(ctx context.Context, network, host string) (net.Conn, error) {
		if isCutOff.Load() {
			return nil, errors.New("cut off")
		}
		return new(net.Dialer).DialContext(ctx, network, host)
	}
	member := rig.NewClient(r.T, addr, append(options, kgo.ConsumerGroup(group), kgo.ConsumeTopics(r.name),
		kgo.DisableAutoCommit(), kgo.SessionTimeout(2*time.Minute), kgo.Dialer(dial), kgo.RequestRetries(0))...)
	rig.Check(r.T, member.PollFetches(rig.Context(r.T)).Err())
	id, _ = member.GroupMetadata()
	return id, func() { isCutOff.Store(true) }
}

// groupsOfEachProtocol returns a group for each protocol that the release serves, with its client's options.
func (r *release) groupsOfEachProtocol() map[string][]kgo.Opt {
	groups := map[string][]kgo.Opt{r.name + "-classic": nil}
	if r.isAtLeast(firstWithKIP848) {
		groups[r.name+"-consumer"] = []kgo.Opt{kgo.ServerSideBalancer()}
	}
	return groups
}

// stopTogether stops all sidecars in order, as when a deployment is scaled to zero.
func stopTogether(t *testing.T, c *lab.Cluster) {
	for _, s := range c.Sidecars {
		rig.Check(t, s.Signal(syscall.SIGTERM))
	}
	for _, s := range c.Sidecars {
		_, err := s.Wait()
		rig.Check(t, err)
	}
}

func TestDataDirectoryOfEachStoppedReleaseOpens(t *testing.T) {
	forReleasesFrom(t, firstRelease, func(r *release) { r.testDataDirectory(stopTogether) })
}

// From 0.2.0 on, the newest commits are then only in the journal.
func TestDataDirectoryOfEachKilledReleaseOpens(t *testing.T) {
	forReleasesFrom(t, firstRelease, func(r *release) {
		r.testDataDirectory(func(_ *testing.T, c *lab.Cluster) { c.Kill() })
	})
}

// Nothing is mirrored, so the data cannot come from anywhere else.
func (r *release) testDataDirectory(stop func(*testing.T, *lab.Cluster)) {
	c := r.start(3, "--upstream-offsets", "off", "--max-drain", "1s")
	addr := c.Sidecars[0].Addr()
	admin := rig.NewAdmin(r.T, addr)
	committed, paused, deleted := r.name+"-committed", r.name, r.name+"-deleted"

	r.commit(admin, deleted, 1)
	_, err := admin.DeleteGroup(rig.Context(r.T), deleted)
	rig.Check(r.T, err)
	rig.ConsumeRange(r.T, addr, paused, 0, 10)
	if r.isAtLeast(firstWithPauses) {
		r.groups(addr, "pause", paused, "--execute")
	}
	members := map[string]string{}
	for group, options := range r.groupsOfEachProtocol() {
		id, cutOff := r.join(addr, group, options...)
		members[group] = id
		cutOff() // its open connections last until the sidecar stops
	}
	for offset := range int64(8) {
		r.commit(admin, committed, offset)
	}
	want, err := r.state(admin, committed, paused, deleted)
	rig.Check(r.T, err)
	rig.CheckContains(r.T, want, "née 7", r.name+" 0 10 ")
	before, err := c.Sidecars[0].Members()
	rig.Check(r.T, err)

	stop(r.T, c)

	// The first start replays what the release has left, and the second must find it all again.
	for range 2 {
		rig.Check(r.T, c.Up(3))
		if after, err := c.Sidecars[0].Members(); err != nil || after.ClusterID != before.ClusterID {
			r.Fatalf("the cluster is %s (%v), want %s", after.ClusterID, err, before.ClusterID)
		}
		r.waitForState(admin, want, committed, paused, deleted)
		r.checkHistory(addr, committed, "sidecars", 0, 1, 2, 3, 4, 5, 6, 7)
		if r.isAtLeast(firstWithPauses) {
			r.checkPaused(addr, paused)
		}
		for group, id := range members {
			rig.CheckContains(r.T, r.currentGroups(addr, "describe", group, "-o", "json"), id)
		}
		c.Kill()
	}
}

// currentGroups runs one of this version's 'groups' commands.
func (r *release) currentGroups(addr string, args ...string) string {
	r.Helper()
	out, err := rig.TryCLI(r.T, slices.Concat([]string{"groups"}, args, []string{"--bootstrap", addr})...)
	if err != nil {
		r.Fatalf("%v: %v\n%s", args, err, out)
	}
	return out
}

func (r *release) checkHistory(addr, group, source string, offsets ...int) {
	r.Helper()
	history := r.currentGroups(addr, "history", group, "--source", source, "-o", "csv")
	for _, offset := range offsets {
		rig.CheckContains(r.T, history, fmt.Sprintf("%s,0,%d", r.name, offset))
	}
}

func (r *release) checkPaused(addr, group string) {
	r.Helper()
	wait.NoError(r.T, func() error {
		plan, err := rig.TryCLI(r.T, "groups", "resume", group, "--bootstrap", addr)
		if err == nil && !strings.Contains(plan, "Resuming") {
			err = errors.New(plan)
		}
		return err
	})
}

// The disks are lost with the release. This version finds its election, lease, marker, claim, offsets and pause.
func TestRecordsInKafkaOfEachReleaseAreRead(t *testing.T) {
	forReleasesFrom(t, firstRelease, func(r *release) {
		c := r.start(0, "--bootstrap-arbiter", "upstream", "--auto-recover", "--mirror-every", "1s", "--max-drain", "1s")
		addr := c.Sidecars[0].Addr()
		admin, direct := rig.NewAdmin(r.T, addr), rig.NewAdmin(r.T, r.kafka.Addrs())
		committed, paused := r.name+"-committed", r.name

		rig.ConsumeRange(r.T, addr, paused, 0, 10)
		for _, offset := range []int64{3, 7} {
			r.commit(admin, committed, offset)
			rig.WaitOffset(r.T, direct, committed, r.name, offset)
		}
		rig.WaitOffset(r.T, direct, paused, r.name, 10)
		want, err := r.state(admin, committed, paused)
		rig.Check(r.T, err)
		rig.CheckContains(r.T, want, "née 7", r.name+" 0 10 ")
		if r.isAtLeast(firstWithPauseCopy) {
			r.groups(addr, "pause", paused, "--execute")
		}

		stopTogether(r.T, c)
		for _, s := range c.Sidecars {
			rig.Check(r.T, s.Wipe())
		}
		rig.Check(r.T, c.Up(3))

		r.waitForState(admin, want, committed, paused)
		r.checkHistory(addr, committed, "kafka", 3, 7)
		if r.isAtLeast(firstWithPauseCopy) {
			// The sidecars read a group's pauses when it is first used.
			rig.NewClient(r.T, addr, kgo.ConsumerGroup(paused), kgo.ConsumeTopics(r.name))
			r.checkPaused(addr, paused)
		}
		r.commit(admin, committed, 9)
		rig.WaitOffset(r.T, direct, committed, r.name, 9)
	})
}

func TestRangeFilesOfEachReleaseAreRead(t *testing.T) {
	forReleasesFrom(t, firstWithRanges, func(r *release) {
		broker, dir := r.kafka.Addrs(), r.TempDir()
		r.commit(rig.NewAdmin(r.T, broker), r.name, 3)

		written, skipped := filepath.Join(dir, "written.json"), filepath.Join(dir, "skipped.json")
		ranges, err := exec.Command(r.binary, "groups", "range", r.name, "--written", "--from", "1h ago",
			"--bootstrap", broker).Output()
		rig.Check(r.T, err)
		rig.Check(r.T, os.WriteFile(written, ranges, 0o600))
		r.groups(broker, "seek", r.name, "--topic", r.name, "--to", "end", "--save", skipped, "--execute")

		for file, want := range map[string]string{written: "offsets 0 to 9", skipped: "offsets 3 to 9"} {
			plan, err := rig.TryCLI(r.T, "backfill", file, "--upstream", broker, "--", "true")
			rig.CheckContains(r.T, fmt.Sprint(plan, err), want, "<nil>")
		}

		// The file must still be known to come from a seek, which has moved the group past it.
		file, err := rangefile.Read(skipped)
		if err != nil || file.Origin != rangefile.FromSeek {
			r.Errorf("the saved file was read as %+v, %v", file, err)
		}
	})
}
