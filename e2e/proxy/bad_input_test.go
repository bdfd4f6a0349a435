//go:build e2e

package proxy

import (
	"bytes"
	"crypto/tls"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"os"
	"os/exec"
	"reflect"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
	"github.com/offset-sidecar/offset-sidecar/e2e/rig"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// encodeRequest returns a request's frame, including the size prefix.
func encodeRequest(req kmsg.Request) []byte {
	return kmsg.NewRequestFormatter(kmsg.FormatterClientID("e2e")).AppendRequest(nil, req, 7)
}

// bareHeader returns a size prefix and a request header, without a body.
func bareHeader(size, key, version int16) []byte {
	b := binary.BigEndian.AppendUint32(nil, uint32(size))
	b = binary.BigEndian.AppendUint16(b, uint16(key))
	b = binary.BigEndian.AppendUint16(b, uint16(version))
	return append(b, 0, 0, 0, 7, 0xff, 0xff)
}

// Each malformed request closes its own connection and logs one warning that names the problem.
func TestMalformedRequestClosesOnlyItsConnection(t *testing.T) {
	t.Parallel()
	k := rig.SharedKafka(t, lab.Newest)
	s := rig.StartSidecar(t, k)
	witness := rig.NewBystander(t, k, s)
	random := make([]byte, 4096)
	for i := range random {
		random[i] = byte(rand.Uint32())
	}
	random[0] = 0x7f // a size over every limit
	big := kmsg.NewPtrJoinGroupRequest()
	big.Version, big.Group = 5, "big"
	protocol := kmsg.NewJoinGroupRequestProtocol()
	protocol.Name, protocol.Metadata = "range", make([]byte, 9<<20)
	big.Protocols = append(big.Protocols, protocol)
	unknownVersion := kmsg.NewPtrHeartbeatRequest()
	unknownVersion.Version = 4
	versioned := encodeRequest(unknownVersion)
	binary.BigEndian.PutUint16(versioned[6:], 99)

	missingTags := bareHeader(17, 18, 3) // announces two million tags, few enough that Kafka also tries to read the first
	missingTags = append(missingTags, 0, 1, 1, 0xff, 0xff, 0xff, 0x00)

	for _, c := range []struct {
		name     string
		bytes    []byte
		logWords []string // expected in the warning
	}{
		{"random bytes", random, []string{"max-frame"}},
		{"http", []byte("GET / HTTP/1.1\r\nHost: kafka\r\n\r\n"), []string{"HTTP"}},
		{"2 GiB", binary.BigEndian.AppendUint32(nil, 1<<31-1), []string{"max-frame"}},
		{"a negative size", binary.BigEndian.AppendUint32(nil, 0xffffff00), []string{"client"}},
		{"a truncated header", []byte{0, 0, 0, 5, 0, 18, 0, 3, 0}, []string{"header"}},
		{"a truncated body", bareHeader(10, 12, 3), []string{"Heartbeat"}},
		{"a group request over its limit", encodeRequest(big), []string{"8"}},
		{"a group request of an unknown version", versioned, []string{"99"}},
		{"an unknown api key", bareHeader(10, 9999, 0), []string{"9999"}},
		{"a produce request of an unknown version", bareHeader(10, 0, 99), []string{"Produce", "99"}},
		{"a CreateTopics request of an unknown version", append(bareHeader(11, 19, 99), 0), []string{"CreateTopics", "99"}},
		{"missing tagged fields", missingTags, []string{"ApiVersions"}},
		{"a Fetch request without a body", append(bareHeader(11, 1, 12), 0), []string{"Fetch", "version 12", k.Addrs()}},
		{"a ListOffsets request without a body", append(bareHeader(11, 2, 6), 0),
			[]string{"ListOffsets", "version 6", k.Addrs()}},
		{"a DescribeTopicPartitions request without a body", append(bareHeader(11, 75, 0), 0),
			[]string{"DescribeTopicPartitions"}},
		{"a truncated Produce request without acks", append(bareHeader(18, 0, 8), 0xff, 0xff, 0, 0, 0, 0, 0, 1),
			[]string{"Produce", "version 8", k.Addrs()}},
	} {
		t.Run(c.name, func(t *testing.T) {
			mark := s.Mark()
			r := rig.DialRaw(t, s.Addr())
			_ = r.SetDeadline(time.Now().Add(10 * time.Second))
			_, _ = r.Write(c.bytes)
			if body, err := r.ReadFrame(); err == nil || errors.Is(err, os.ErrDeadlineExceeded) {
				t.Errorf("the connection was not closed: %v, response %x", err, body)
			}
			expectOneWarning(t, s, mark, c.logWords...)
			witness.CheckUndisturbed(t)
		})
	}
	t.Run("tls", func(t *testing.T) {
		mark := s.Mark()
		d := tls.Dialer{Config: &tls.Config{InsecureSkipVerify: true}, NetDialer: &net.Dialer{Timeout: 5 * time.Second}}
		if _, err := d.DialContext(rig.Context(t), "tcp", s.Addr()); err == nil {
			t.Error("a TLS handshake on the plaintext port succeeded")
		}
		expectOneWarning(t, s, mark, "TLS")
		witness.CheckUndisturbed(t)
	})
}

// Like Kafka, the sidecar closes the connection immediately.
func TestRejectedProduceWithoutAcksClosesConnection(t *testing.T) {
	t.Parallel()
	k := rig.SharedKafka(t, lab.Newest)
	s := rig.StartSidecar(t, k)
	produce := kmsg.NewPtrProduceRequest()
	produce.Version, produce.Acks, produce.TimeoutMillis = 8, 0, 1000
	pt := kmsg.NewProduceRequestTopic()
	pt.Topic = "no such topic"
	pp := kmsg.NewProduceRequestTopicPartition()
	pp.Records = make([]byte, 100)
	pt.Partitions = append(pt.Partitions, pp)
	produce.Topics = append(produce.Topics, pt)
	addrs := listenerAddrs(t, s)
	addrs["Kafka"] = k.Addrs()
	for name, addr := range addrs {
		r := rig.DialRaw(t, addr)
		start := time.Now()
		rig.Check(t, r.Send(produce, 10*time.Second))
		if _, err := r.ReadFrame(); err == nil || errors.Is(err, os.ErrDeadlineExceeded) {
			t.Errorf("%s has not closed the connection: %v", name, err)
		}
		t.Logf("%s: closed after %s", name, time.Since(start))
	}
}

// expectOneWarning waits for a warning after mark that contains all words, and checks that there is no other warning
// or error.
func expectOneWarning(t *testing.T, s *lab.Sidecar, mark int, words ...string) {
	t.Helper()
	_, err := s.WaitLine(mark, func(line string) bool {
		for _, w := range words {
			if !strings.Contains(line, w) {
				return false
			}
		}
		return strings.Contains(line, "WARN")
	})
	if err != nil {
		t.Error(err)
		return
	}
	var warnings []string
	for _, line := range s.Lines()[mark:] {
		if strings.Contains(line, `"WARN"`) || strings.Contains(line, `"ERROR"`) {
			warnings = append(warnings, line)
		}
	}
	if len(warnings) != 1 {
		t.Errorf("got %d warnings and errors, want 1:\n%s", len(warnings), strings.Join(warnings, "\n"))
	}
}

// The same invalid requests go to Kafka and to the sidecar. Both must return the same error codes, or both must close
// the connection.
func TestInvalidRequestsGetKafkasErrorCodes(t *testing.T) {
	t.Parallel()
	k := rig.SharedKafka(t, lab.Newest)
	s := rig.StartSidecar(t, k, "--upstream-offsets", "off") // the test uses the same groups upstream
	witness := rig.NewBystander(t, k, s)
	name := rig.CreateTopic(t, k, "mistakes", 1)

	commit := func(group, member, metadata string, generation int32, topics ...string) *kmsg.OffsetCommitRequest {
		req := kmsg.NewPtrOffsetCommitRequest()
		req.Version, req.Group, req.MemberID, req.Generation = 7, group, member, generation
		for _, name := range topics {
			ct := kmsg.NewOffsetCommitRequestTopic()
			ct.Topic = name
			cp := kmsg.NewOffsetCommitRequestTopicPartition()
			cp.Metadata = &metadata
			ct.Partitions = append(ct.Partitions, cp)
			req.Topics = append(req.Topics, ct)
		}
		return req
	}
	join := func(group string, session, rebalance int32) *kmsg.JoinGroupRequest {
		req := kmsg.NewPtrJoinGroupRequest()
		req.Version, req.Group, req.SessionTimeoutMillis, req.RebalanceTimeoutMillis, req.ProtocolType = 5, group,
			session, rebalance, "consumer"
		protocol := kmsg.NewJoinGroupRequestProtocol()
		protocol.Name = "range"
		req.Protocols = append(req.Protocols, protocol)
		return req
	}
	heartbeat := func(group, member string, generation int32) *kmsg.HeartbeatRequest {
		req := kmsg.NewPtrHeartbeatRequest()
		req.Version, req.Group, req.MemberID, req.Generation = 3, group, member, generation
		return req
	}
	apiVersions := kmsg.NewPtrApiVersionsRequest()
	apiVersions.Version = 3 // a flexible header, which Kafka expects for unknown versions
	find := kmsg.NewPtrFindCoordinatorRequest()
	find.Version, find.CoordinatorType, find.CoordinatorKey = 2, 9, "x"
	long, longer := strings.Repeat("g", 249), strings.Repeat("g", 32767)

	wait.NoError(t, func() error { // Kafka first has to create __consumer_offsets
		group := fmt.Sprint("warm-", time.Now().UnixNano()) // a failed attempt may leave a member that delays the next
		return rig.ExerciseGroup(rig.DialRaw(t, k.Addrs()), group, name)
	})
	// Get a member id of the group "other" from each side.
	joinOtherGroup := func(addr string) string {
		resp, err := rig.DialRaw(t, addr).RoundTrip(join("other", 10000, 10000), wait.Timeout)
		rig.Check(t, err)
		return resp.(*kmsg.JoinGroupResponse).MemberID
	}
	theirs, ours := joinOtherGroup(k.Brokers[0].Addr()), joinOtherGroup(s.Addr())

	for _, c := range []struct {
		name string
		req  func(otherMember string) kmsg.Request
	}{
		{"another group's member heartbeats", func(m string) kmsg.Request { return heartbeat("mine", m, 1) }},
		{"another group's member commits", func(m string) kmsg.Request { return commit("mine", m, "", 1, name) }},
		{"an unknown generation", func(string) kmsg.Request { return commit("mine", "", "", 5, name) }},
		{"a negative session timeout", func(string) kmsg.Request { return join("mine", -1, 10000) }},
		{"a tiny session timeout", func(string) kmsg.Request { return join("mine", 1, 10000) }},
		{"a huge session timeout", func(string) kmsg.Request { return join("mine", 1<<30, 10000) }},
		{"a negative rebalance timeout", func(string) kmsg.Request { return join("mine", 10000, -1) }},
		{"an empty group joins", func(string) kmsg.Request { return join("", 10000, 10000) }},
		{"an empty group commits", func(string) kmsg.Request { return commit("", "", "", -1, name) }},
		{"a long group id", func(string) kmsg.Request { return commit(long, "", "", -1, name) }},
		{"the longest group id", func(string) kmsg.Request { return commit(longer, "", "", -1, name) }},
		{"the longest group id joins", func(string) kmsg.Request { return join(longer, 10000, 10000) }},
		{"huge metadata", func(string) kmsg.Request { return commit("mine", "", longer, -1, name) }},
		{"metadata at the limit", func(string) kmsg.Request {
			return commit("mine", "", strings.Repeat("m", 4096), -1, name)
		}},
		{"metadata over the limit", func(string) kmsg.Request {
			return commit("mine", "", strings.Repeat("m", 4097), -1, name)
		}},
		{"an unknown topic", func(string) kmsg.Request { return commit("mine", "", "", -1, "no-such-topic") }},
		{"an invalid topic name", func(string) kmsg.Request { return commit("mine", "", "", -1, "a/b", name) }},
		{"an unknown coordinator type", func(string) kmsg.Request { return find }},
	} {
		t.Run(c.name, func(t *testing.T) {
			want, wantErr := rig.DialRaw(t, k.Brokers[0].Addr()).RoundTrip(c.req(theirs), wait.Timeout)
			got, gotErr := rig.DialRaw(t, s.Addr()).RoundTrip(c.req(ours), wait.Timeout)
			if errors.Is(wantErr, io.EOF) && errors.Is(gotErr, io.EOF) {
				return
			}
			if wantErr != nil || gotErr != nil {
				t.Fatalf("Kafka: %v, sidecar: %v", wantErr, gotErr)
			}
			if w, g := errorCodes(reflect.ValueOf(want)), errorCodes(reflect.ValueOf(got)); w != g {
				t.Errorf("error codes differ: Kafka%s, sidecar%s", w, g)
			}
		})
	}
	t.Run("an unknown version of ApiVersions", func(t *testing.T) {
		b := encodeRequest(apiVersions)
		binary.BigEndian.PutUint16(b[6:], 99)
		respond := func(addr string) []byte {
			r := rig.DialRaw(t, addr)
			_ = r.SetDeadline(time.Now().Add(5 * time.Second))
			_, err := r.Write(b)
			rig.Check(t, err)
			body, err := r.ReadFrame()
			rig.Check(t, err)
			return body[:min(len(body), 6)] // correlation id and error code
		}
		if want, got := respond(k.Brokers[0].Addr()), respond(s.Addr()); !bytes.Equal(want, got) {
			t.Errorf("Kafka: %x, sidecar: %x", want, got)
		}
	})
	witness.CheckUndisturbed(t)
}

// errorCodes returns all error codes in a response, in order.
func errorCodes(v reflect.Value) string {
	switch v.Kind() {
	case reflect.Pointer:
		if !v.IsNil() {
			return errorCodes(v.Elem())
		}
	case reflect.Slice:
		if v.Type().Elem().Kind() == reflect.Struct {
			all := ""
			for i := range v.Len() {
				all += errorCodes(v.Index(i))
			}
			return all
		}
	case reflect.Struct:
		all := ""
		for i := range v.NumField() {
			if v.Type().Field(i).Name == "ErrorCode" {
				all += fmt.Sprintf(" %d", v.Field(i).Int())
			} else if v.Type().Field(i).IsExported() {
				all += errorCodes(v.Field(i))
			}
		}
		return all
	}
	return ""
}

// The error names the directory or the address.
func TestUnusableDataDirOrPortFailsStartup(t *testing.T) {
	t.Parallel()
	t.Run("read-only", func(t *testing.T) {
		s := rig.NewSidecar(t, "127.0.0.1:1")
		if os.Geteuid() == 0 { // root can write anywhere, so run as nobody
			s.Command = func(cmd *exec.Cmd) {
				cmd.SysProcAttr = &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: 65534, Gid: 65534}}
			}
		}
		rig.Check(t, os.Chmod(s.Dir, 0o555))
		rig.ExpectStartupFailure(t, s, s.Dir)
	})
	t.Run("a file", func(t *testing.T) {
		s := rig.NewSidecar(t, "127.0.0.1:1")
		s.Dir += "/file"
		rig.Check(t, os.WriteFile(s.Dir, nil, 0o644))
		rig.ExpectStartupFailure(t, s, s.Dir)
	})
	t.Run("locked", func(t *testing.T) {
		first := rig.NewSidecar(t, "127.0.0.1:1")
		rig.Check(t, first.Up())
		second := rig.NewSidecar(t, "127.0.0.1:1")
		second.Dir = first.Dir
		rig.ExpectStartupFailure(t, second, second.Dir)
		if !first.Alive() {
			t.Error("starting a second sidecar on the same directory stopped the first")
		}
	})
	t.Run("port in use", func(t *testing.T) {
		first := rig.NewSidecar(t, "127.0.0.1:1")
		rig.Check(t, first.Up())
		second := rig.NewSidecar(t, "127.0.0.1:1")
		second.Port = first.Port
		rig.ExpectStartupFailure(t, second, "--listen", second.Addr())
	})
}

// A sidecar keeps serving its groups when the upstream cluster goes down, and can start without it.
func TestGroupsAreServedWhileUpstreamIsDown(t *testing.T) {
	t.Parallel()
	rig.UseDefaults(t)
	k := rig.OwnKafka(t, lab.Newest)
	name := rig.CreateTopic(t, k, "down", 1)
	s := rig.StartSidecar(t, k)
	rig.Check(t, rig.ExerciseGroup(rig.DialRaw(t, s.Addr()), "before", name))
	addrs := listenerAddrs(t, s)
	precreateGroups(t, s, addrs, name, allBrokersUp, brokerDead, brokerDead+andRestarted)
	checkEveryListener(t, allBrokersUp, addrs, name)
	k.Brokers[0].Kill() // the only broker
	checkEveryListener(t, brokerDead, addrs, name)
	restartSidecar(t, s, addrs)
	checkEveryListener(t, brokerDead+andRestarted, addrs, name)

	fresh := rig.NewSidecar(t, k.Addrs()) // has never reached the upstream cluster
	rig.Check(t, fresh.Up())
	rig.RestoreBrokers(t, k)
	for _, s := range []*lab.Sidecar{s, fresh} {
		start := time.Now()
		wait.NoError(t, func() error { return rig.ExerciseGroup(rig.DialRaw(t, s.Addr()), "after", name) })
		t.Logf("group requests succeeded %s after the upstream cluster came back", time.Since(start))
		rig.Produce(t, s.Addr(), name, 0, 10)
	}
}

// The sidecar logs the address, keeps running and does not reconnect in a tight loop.
func TestNonKafkaUpstreamIsLoggedAndTolerated(t *testing.T) {
	t.Parallel()
	type server struct{ response, word string }
	rig.RunPhase(t, "responds with", map[string]server{
		"http":    {"HTTP/1.1 400 Bad Request\r\nConnection: close\r\n\r\n", "HTTP"},
		"silence": {"", "upstream"},
		"noise":   {"\xff\xfe\xfd\xfc\xfb\xfa", "Kafka"},
	}, func(t *testing.T, c server) {
		other, err := net.Listen("tcp", "127.0.0.1:0")
		rig.Check(t, err)
		defer func() { _ = other.Close() }()
		var connections atomic.Int64
		go func() {
			for {
				conn, err := other.Accept()
				if err != nil {
					return
				}
				connections.Add(1)
				go func() {
					_, _ = conn.Read(make([]byte, 1))
					_, _ = io.WriteString(conn, c.response)
					_, _ = io.Copy(io.Discard, conn)
					_ = conn.Close()
				}()
			}
		}()
		s := rig.NewSidecar(t, other.Addr().String())
		rig.Check(t, s.Up())
		if _, err = s.WaitLine(0, func(line string) bool {
			return strings.Contains(line, other.Addr().String()) && strings.Contains(line, c.word) &&
				strings.Contains(line, "WARN")
		}); err != nil {
			t.Error(err)
		}
		for range 3 {
			if _, err := rig.FetchMetadata(s.Addr(), ""); err == nil {
				t.Error("Metadata succeeded without an upstream cluster")
			}
		}
		if n := connections.Load(); n > 100 {
			t.Errorf("the sidecar connected %d times, want at most 100", n)
		}
		if !s.Alive() {
			t.Error("the sidecar exited")
		}
	})
}
