package ownership

import (
	"encoding/hex"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
)

// The bytes in this file are those of earlier versions, which share a cluster with this one during an upgrade.

func unhex(t *testing.T, text string) []byte {
	t.Helper()
	b, err := hex.DecodeString(strings.ReplaceAll(text, " ", ""))
	if err != nil {
		t.Fatal(err)
	}
	return b
}

// expectRecord checks that records is one private record with the given key and value.
func expectRecord(t *testing.T, records []group.Record, key, value string) {
	t.Helper()
	if len(records) != 1 || records[0].Partition != -1 ||
		!slices.Equal(records[0].Key, unhex(t, key)) || !slices.Equal(records[0].Value, unhex(t, value)) {
		t.Errorf("records are %x, want key %s and value %s", records, key, value)
	}
}

func putRecord(s *group.State, kind group.RecordKind, id string, value []byte) []group.Record {
	return s.Edit(scriptEpoch, func(e group.Editor) { e.Put(kind, id, value) }).Records
}

func TestImportRecordEncodingIsStable(t *testing.T) {
	k := []byte("k")
	for value, want := range map[string]importRecord{
		"0001 0000000000000009 00000000":       {state: imported, at: 9},
		"0001 0000000000000009 00000002 6b":    {state: imported, at: 9, found: 2, cluster: k},
		"0001 0000000000000009 ffffffff 6b":    {state: released, at: 9, cluster: k},
		"0001 0000000000000009 ffffffff 6b 00": {state: idle, at: 9, cluster: k},
		"0001 0000000000000009 ffffffff 00":    {state: idle, at: 9},
		"0001 0000000000000009 fffffffe 6b":    {state: deleting, at: 9, cluster: k},
		"0001 0000000000000009 fffffffc 6b":    {state: stale, at: 9, cluster: k},
	} {
		s := group.NewState(group.DefaultConfig())
		expectRecord(t, putRecord(s, group.ImportRecord, "g", want.encode()), "03ed 0001 67", value)
		got := decodeImport(unhex(t, value))
		if got.state != want.state || got.at != want.at || got.found != want.found ||
			!slices.Equal(got.cluster, want.cluster) {
			t.Errorf("%s decodes to %+v, want %+v", value, got, want)
		}
	}
	// Older versions wrote this if some topics were not visible. They may have imported offsets in others.
	if got := decodeImport(unhex(t, "0001 0000000000000009 fffffffd")); got.state != imported || got.found == 0 {
		t.Errorf("the state -3 decodes to %+v", got)
	}
	for value, want := range map[string]importState{
		"":                               notImported,
		"0001 0000000000000009 0000":     notImported,
		"0002 0000000000000009 00000000": notImported,
		"0001 0000000000000009 fffffff0": imported, // a state of a newer version
	} {
		if got := decodeImport(unhex(t, value)).state; got != want {
			t.Errorf("%q has state %d, want %d", value, got, want)
		}
	}
}

func TestOwnerRecordEncodingIsStable(t *testing.T) {
	for value, want := range map[string]Owner{
		"0001 0001":      {Returning, Requested},
		"0001 0002":      {Writing, Requested},
		"0001 0003":      {Vacating, Requested},
		"0001 0004":      {Upstream, Requested},
		"0001 0005":      {Adopting, Requested},
		"0001 0006":      {Claiming, Requested},
		"0001 0001 0001": {Returning, Transactions},
		"0001 0003 0001": {Vacating, Transactions},
		"0001 0004 0001": {Upstream, Transactions},
		"0001 0004 0002": {Upstream, ShareProtocol},
		"0001 0004 0003": {Upstream, StreamsProtocol},
		"0001 0004 0004": {Upstream, ConsumerProtocol},
		// Earlier versions do not know these reasons, and go by the phase.
		"0001 0004 0005": {Upstream, DirectMembers},
		"0001 0003 0006": {Local, Transactions},
	} {
		s := group.NewState(group.DefaultConfig())
		expectRecord(t, putRecord(s, group.OwnerRecord, "g", want.Encode()), "03ee 0001 67", value)
		if got := StoredOwner(s, "g"); got != want {
			t.Errorf("%s decodes to %v, want %v", value, got, want)
		}
	}
	if value := (Owner{}).Encode(); value != nil {
		t.Errorf("a plain local group has the record %x", value)
	}
	for value, want := range map[string]Owner{
		"0001 0004 0006":          {Upstream, Transactions}, // an earlier version has finished the handover and kept the reason
		"0001 0003 0006 00000007": {Local, Transactions},    // with the generation before a lapse
		"0001":                    {Phase: Upstream},
		"0001 0000":               {Phase: Upstream},
		"0001 0007":               {Phase: Upstream},
		"0002 0001":               {Phase: Upstream},
	} {
		s := group.NewState(group.DefaultConfig())
		if putRecord(s, group.OwnerRecord, "g", unhex(t, value)); StoredOwner(s, "g") != want {
			t.Errorf("%s decodes to %v, want %v", value, StoredOwner(s, "g"), want)
		}
	}
}

func TestLapseRecordEncodingIsStable(t *testing.T) {
	s := newScript(t, MirrorOffsets)
	s.machine.Activate(time.UnixMilli(9), true)
	expectRecord(t, s.machine.TakeOutput().Records, "03ef", "0001 0000000000000009")
	s.machine.Activate(time.UnixMilli(20), false)
	if s.machine.scan.lapse.since.UnixMilli() != 9 {
		t.Errorf("the next activation reads %d", s.machine.scan.lapse.since.UnixMilli())
	}
}

func TestRemovalRecordEncodingIsStable(t *testing.T) {
	s, r := group.NewState(group.DefaultConfig()), Removal{1, 31: 2}
	key := "03f6 01" + strings.Repeat("00", 30) + "02"
	record := func(ed group.Editor) { r.Record(ed, 5*time.Second) }
	expectRecord(t, s.Edit(scriptEpoch, record).Records, key, "0001 00001388")
	if got := Removals(s); len(got) != 1 || got[r] != 5*time.Second {
		t.Errorf("removals are %x", got)
	}
	s.Edit(scriptEpoch, func(ed group.Editor) { ed.Put(group.RemovalRecord, string(r[:]), []byte{0, 1}) })
	if waited, ok := Removals(s)[r]; !ok || waited != 0 {
		t.Errorf("a record without fields is read as %v, %v", waited, ok)
	}
	if expectRecord(t, s.Edit(scriptEpoch, r.Delete).Records, key, ""); len(Removals(s)) > 0 {
		t.Errorf("removals are still %x", Removals(s))
	}
}

// 0.3.0 appended the offsets of recent transactions during an outage.
func TestOwnerRecordMayHaveTrailingFields(t *testing.T) {
	s := group.NewState(group.DefaultConfig())
	putRecord(s, group.OwnerRecord, "g",
		unhex(t, "0001 0003 0006 00000000 00000007 00000001 0001 61 00000001 0000000000000009 0000000000000008"))
	if got := StoredOwner(s, "g"); got != (Owner{Local, Transactions}) {
		t.Errorf("it decodes to %v", got)
	}
}

func TestBaseRecordEncodingIsStable(t *testing.T) {
	s, p := group.NewState(group.DefaultConfig()), group.Partition{Topic: "a", Index: 65}
	put := s.Edit(scriptEpoch, func(e group.Editor) { e.RecordStored("g", []group.Offset{{Partition: p, Offset: 8}}) })
	expectRecord(t, put.Records, "03f9 0001 67 0001 61 00000040", "0001 01 00 10 00")
	put = s.Edit(scriptEpoch, func(e group.Editor) { e.RecordSent("g", []group.Offset{{Partition: p, Offset: 5}}) })
	expectRecord(t, put.Records, "03f9 0001 67 0001 61 00000040", "0001 01 00 10 05")
	if got := s.Bases("g"); len(got) != 1 || got[p] != (group.Base{Stored: 8, Sent: 5}) {
		t.Errorf("it decodes to %v", got)
	}
	s.Edit(scriptEpoch, func(e group.Editor) { e.DeleteBases("g") })
	if size := s.Size(); size != (group.Size{}) {
		t.Errorf("after the deletion the state has %+v", size)
	}
}
