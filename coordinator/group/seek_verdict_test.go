package group

import "testing"

func TestVerdictOfASeek(t *testing.T) {
	rewind := func(phase SeekPhase, start Start, change ...func(*Seek, *Description)) *Description {
		d := &Description{Control: &Control{}, Members: []MemberDescription{{
			MemberName: MemberName{ID: "m"}, Topics: []string{"t"}, Partitions: []TopicPartitions{{"t", []int32{0, 1}}},
		}}}
		seek := Seek{Target: Target{Topic: "t", Offset: 40}, Command: "ours", From: 100, Phase: phase, Start: start}
		for _, apply := range change {
			apply(&seek, d)
		}
		d.Control.Seeks = append(d.Control.Seeks, seek)
		return d
	}
	readsOn := func(seek *Seek, _ *Description) { seek.ReadsOn = true }
	commitsBeside := func(command string) func(*Seek, *Description) {
		return func(_ *Seek, d *Description) {
			d.Control.Seeks = []Seek{{Target: Target{Topic: "t", Partition: 1}, Command: command, Phase: Committed}}
		}
	}

	for name, test := range map[string]struct {
		state   *Description
		stalled []string
		want    Verdict
	}{
		"withheld":           {state: rewind(Withheld, UnseenStart), want: Undecided},
		"written":            {state: rewind(Written, UnseenStart), want: Undecided},
		"only asked":         {state: rewind(Fetched, AtTarget), want: WaitsThere},
		"reads on":           {state: rewind(Fetched, AtTarget, readsOn), want: ReadsOn},
		"hangs and reads on": {state: rewind(Fetched, AtTarget, readsOn), stalled: []string{"m"}, want: WaitsThere},
		"was silent in an earlier replay": {
			state:   rewind(Fetched, AtTarget, readsOn, func(seek *Seek, _ *Description) { seek.Interrupts = true }),
			stalled: []string{"m"}, want: ReadsOn,
		},
		"reads on after a skip": {
			state: rewind(Fetched, AtTarget, readsOn, func(seek *Seek, _ *Description) { seek.Offset = 101 }), want: WaitsThere,
		},
		"queued":             {state: rewind(Fetched, AtTarget, commitsBeside("ours")), want: IsQueued},
		"beside an old seek": {state: rewind(Fetched, AtTarget, commitsBeside("older")), want: WaitsThere},
		"committed":          {state: rewind(Committed, AtTarget), want: HasCommitted},
		"unseen":             {state: rewind(Fetched, UnseenStart), want: MayWaitThere},
		"unseen commit":      {state: rewind(Committed, UnseenStart), want: MayBeStale},
		"unseen replay": {state: rewind(Committed, UnseenStart, func(seek *Seek, d *Description) {
			d.Control.Replayed = []Partition{seek.partition()}
		}), want: HasCommitted},
		"commits elsewhere": {state: rewind(Committed, Elsewhere), want: ReadsElsewhere},
		"long elsewhere":    {state: rewind(Ignored, Elsewhere), want: ReadsElsewhere},
		"new records elsewhere": {
			state: rewind(Ignored, Elsewhere, func(seek *Seek, _ *Description) { seek.Settled = true }), want: HasIgnored,
		},
		"replaced": {state: rewind(Replaced, AtTarget), want: WasReplaced},
		"no members": {
			state: rewind(Written, UnseenStart, func(_ *Seek, d *Description) { d.Members = nil }), want: IsUnsubscribed,
		},
	} {
		verdicts := test.state.JudgeSeek(&Command{ID: "ours", Stalled: test.stalled})
		if got, found := verdicts[Partition{"t", 0}]; !found || got != test.want {
			t.Errorf("%s: got %v, want verdict %d", name, verdicts, test.want)
		}
	}
}
