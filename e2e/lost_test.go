//go:build e2e

package e2e

import (
	"errors"
	"fmt"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
)

// TestAMajorityIsLost: two of three voters are killed and do not come back, and there is a standby. With --auto-recover group
// calls go on within 30 s by themselves, where they were; and the log says what may be lost.
func TestAMajorityIsLost(t *testing.T) {
	k := kafka(t, lab.Newest, 1)
	c := namedCluster(t, "bereaved", k.Addrs(), 4, 4, "--auto-recover")
	check(t, c.Up(3))
	name := topic(t, k, "bereaved", 1)
	eventuallyCommits(t, c.Sidecars[0], "bereaved", name, 1)
	first := active(t, c)
	there := admin(t, k.Addrs())
	claimed(t, there, "__offset_sidecar.bereaved", c.Name, first)
	written(t, there, "__offset_sidecar.bereaved") // else nobody could say that others were active

	var other *lab.Sidecar
	for _, s := range others(c, first) {
		if role(t, s) == "voter" {
			other = s
		}
	}
	first.Kill()
	other.Kill()
	killed := time.Now()
	survivors := others(c, nil)
	for i, s := range survivors {
		check(t, lab.Eventually(40*time.Second, func() error {
			conn, err := net.DialTimeout("tcp", s.Addr(), time.Second)
			if err != nil { // it is starting again
				return err
			}
			defer conn.Close()
			r := &raw{Conn: conn}
			have, err := r.committed("bereaved", name)
			if err == nil && have != int64(i+1) {
				t.Errorf("survivor %d has the offset %d, not %d", i, have, i+1)
			}
			return errors.Join(err, r.simpleCommit("bereaved", name, int64(i+2)))
		}))
		if took := time.Since(killed); i == 0 && took > 30*time.Second {
			t.Errorf("commits went on after %s", took)
		} else {
			t.Logf("survivor %d took commits %s after the kill", i, took)
		}
	}
	if long { // those who were lost come back with what they had: a majority of a cluster that has gone on without them
		check(t, first.Up())
		check(t, other.Up())
		check(t, c.Settled(60*time.Second, 3))
		finds(t, c, "bereaved", name, 3)
	}
	log := ""
	for _, s := range survivors {
		log += strings.Join(s.Lines(), "\n")
	}
	for _, said := range []string{"a majority of the voters is lost", "which joins it empty"} {
		if strings.Count(log, said) != 1 {
			t.Errorf("%d survivors say that %s", strings.Count(log, said), said)
		}
	}
}

// TestAllCopiesAreLost: voters and standbys are killed, and one sidecar is left that has only forwarded. With --auto-recover it
// begins anew, from the upstream's copy of the offsets.
func TestAllCopiesAreLost(t *testing.T) {
	longOnly(t, "it takes half a minute")
	k := kafka(t, lab.Newest, 1)
	c := namedCluster(t, "forlorn", k.Addrs(), 6, 6, "--auto-recover", "--mirror-every", "100ms")
	check(t, c.Up(3))
	name := topic(t, k, "forlorn", 1)
	eventuallyCommits(t, c.Sidecars[0], "forlorn", name, 7)
	there := admin(t, k.Addrs())
	check(t, lab.Eventually(20*time.Second, func() error { return has(t, there, "forlorn", name, 7) }))
	claimed(t, there, "__offset_sidecar.forlorn", c.Name, active(t, c))
	var last *lab.Sidecar
	check(t, lab.Eventually(20*time.Second, func() error {
		roles := map[string]int{}
		for _, s := range c.Sidecars {
			was := role(t, s)
			if roles[was]++; was == "forwarder" {
				last = s
			}
		}
		if roles["forwarder"] != 1 {
			return fmt.Errorf("there are %v", roles)
		}
		return nil
	}))
	for _, s := range others(c, last) {
		s.Kill()
	}
	killed := time.Now()
	check(t, lab.Eventually(60*time.Second, func() error {
		conn, err := net.DialTimeout("tcp", last.Addr(), time.Second)
		if err != nil { // it is starting again
			return err
		}
		defer conn.Close()
		have, err := (&raw{Conn: conn}).committed("forlorn", name)
		if err == nil && have != 7 {
			t.Errorf("the last sidecar has the offset %d, not 7", have)
		}
		return err
	}))
	if took := time.Since(killed); took > 30*time.Second {
		t.Errorf("the group went on after %s", took)
	} else {
		t.Logf("the group went on after %s", took)
	}
}

// TestAMinorityThatIsCutOffWaits: the upstream tells it that others are active, so it does not go on alone. The upstream is a
// sidecar before Kafka, which can be reached from the islands.
func TestAMinorityThatIsCutOffWaits(t *testing.T) {
	longOnly(t, "it takes a minute")
	k := kafka(t, lab.Newest, 1)
	w, err := lab.NewNetwork(3)
	check(t, err)
	t.Cleanup(w.Remove)
	bridge := w.Nets[0].Host[:strings.LastIndex(w.Nets[0].Host, ".")] + ".254"
	seed(t, admin(t, k.Addrs()), topic(t, k, "cut-off-before", 1), 1, "cut-off-before") // makes Kafka's topic of offsets
	front := newSidecar(t, k.Addrs(), "--cluster", "front")
	front.Host = bridge
	check(t, front.Up())
	c := newCluster(t, front.Addr(), 3, "--join-token", "islands", "--auto-recover")
	for i, s := range c.Sidecars {
		s.Net, s.Host = w.Nets[i], w.Nets[i].Host
		check(t, s.Move())
	}
	c.Introduce()
	check(t, c.Up(3))
	name := topic(t, k, "cut-off", 1)
	eventuallyCommits(t, c.Sidecars[0], "cut-off", name, 1)
	there := admin(t, front.Addr())
	check(t, lab.Eventually(20*time.Second, func() error {
		ids, err := members(t, there, "__offset_sidecar."+c.Name)
		if err == nil && len(ids) != 1 {
			err = fmt.Errorf("the lease is held by %q", ids)
		}
		return err
	}))
	off := others(c, active(t, c))[0]
	since := time.Now()
	check(t, w.Cut(off.Net))
	_, err = off.Line(0, 40*time.Second, func(line string) bool { return strings.Contains(line, "another is active") })
	check(t, err)
	check(t, lab.Eventually(30*time.Second, func() error {
		if time.Since(since) < 20*time.Second {
			return errors.New("it may still lose patience")
		}
		return dialRaw(t, others(c, off)[0].Addr()).simpleCommit("cut-off", name, 2)
	}))
	check(t, w.Heal())
	check(t, c.Settled(60*time.Second, 3))
	for _, line := range off.Lines() {
		if strings.Contains(line, "goes on alone with what it has") || strings.Contains(line, "joins it empty") {
			t.Error(line)
		}
	}
}

// role is what a sidecar says that it is.
func role(t *testing.T, s *lab.Sidecar) string {
	t.Helper()
	seen, err := s.Members()
	check(t, err)
	for _, m := range seen.Members {
		if m.Self {
			return m.Role
		}
	}
	t.Fatal(fmt.Errorf("%+v does not name the sidecar itself", seen))
	return ""
}
