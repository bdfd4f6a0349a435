package ownership

import (
	"cmp"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/cockroachdb/datadriven"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
)

// TestScripts runs the scripts in testdata against a Machine, its State and a model of one upstream group, "g". The
// directives are:
//
//	reset [mode=import]          start from scratch; require-import, reject-direct and dev set those options, and with
//	                             had-members a member comes and goes after the first commit, so the group is claimed
//	step                         send one request per line (see scriptClient.request and awaitClaim)
//	upstream                     act on the upstream cluster, one command per line (see scriptUpstream.command)
//	tick D [heartbeats=(c1,c2)]  advance the clock; those clients send heartbeats, which are shown if they fail
//	tick D commits=c1            likewise; that client commits every hour
//	pause D                      advance the clock while the process is stopped
//	finish [ERROR]               deliver the results of held actions and relayed commits, or this error instead
//	failover [after=D] [mode=M]  activate another replica, after a time without an active sidecar; allow-direct
//	                             ends reject-direct
//	forget-bases                 leave only the records that 0.3.0 writes
//	release-all                  stop the last sidecar cleanly
//	handover, adopt              start a migration
//	configure NAME=VALUE         set the group's local configuration
//	reveal-limits                let the sidecars read the brokers' limits, which allow everything
//	state                        print the group in both coordinators
//
// The argument "quiet" hides the output of a directive. Each line of output starts with the time. "+" marks a record,
// ">" an action with its result, and a client's name a verdict with the response. An action that repeats is shown once,
// and the placeholder's heartbeats only if they fail.
func TestScripts(t *testing.T) {
	datadriven.Walk(t, "testdata/scripts", func(t *testing.T, path string) {
		s := newScript(t, MirrorOffsets)
		datadriven.RunTest(t, path, func(t *testing.T, d *datadriven.TestData) string {
			s.t, s.lines = t, nil
			if d.Cmd == "reset" {
				s = newScript(t, scriptMode(t, d))
				s.requireImport, s.rejectDirect = d.HasArg("require-import"), d.HasArg("reject-direct")
				s.machine.cfg.EmbeddedBroker, s.hadMembers = d.HasArg("dev"), d.HasArg("had-members")
				s.machine.cfg.RequireImport, s.machine.cfg.RejectDirect = s.requireImport, s.rejectDirect
			} else {
				s.directive(d)
			}
			if len(s.lines) == 0 || d.HasArg("quiet") {
				return "ok\n"
			}
			var out strings.Builder
			for _, l := range s.lines {
				if fmt.Fprintf(&out, "%-9v %s", l.at, l.text); l.repeats > 0 {
					fmt.Fprintf(&out, " (%d times)", l.repeats+1)
				}
				out.WriteByte('\n')
			}
			return out.String()
		})
	})
}

func scriptMode(t *testing.T, d *datadriven.TestData) Mode {
	name := MirrorOffsets.String()
	d.MaybeScanArgs(t, "mode", &name)
	for mode := range Passthrough + 1 {
		if mode.String() == name {
			return mode
		}
	}
	d.Fatalf(t, "unknown mode %s", name)
	return Off
}

const scriptGroup = "g"

var scriptEpoch = time.UnixMilli(1e12)

// script plays the parts of the event loop, the router and package mirror.
type script struct {
	t        *testing.T
	now      time.Time
	mode     Mode
	term     uint64
	state    *group.State
	machine  *Machine
	records  map[string]group.Record // the latest for each key
	upstream *scriptUpstream

	requireImport, rejectDirect, hadMembers bool

	clients  map[string]*scriptClient
	calls    []*scriptCall // indexed by group.Input.Call - 1
	waiting  []*scriptCall
	inFlight []scriptResult
	lines    []scriptLine
}

// scriptResult is a response on its way from the upstream cluster.
type scriptResult struct {
	at      time.Time // zero if it is held until "finish"
	deliver func(instead error)
}

type scriptLine struct {
	at      time.Duration
	text    string
	repeats int
}

func newScript(t *testing.T, mode Mode) *script {
	s := &script{
		t: t, now: scriptEpoch, mode: mode, records: map[string]group.Record{}, clients: map[string]*scriptClient{},
	}
	s.upstream = newScriptUpstream(s)
	s.activate(false)
	return s
}

// activate replaces the State and the Machine by new ones that have only the records.
func (s *script) activate(lapsed bool) {
	cfg := group.DefaultConfig()
	cfg.InitialRebalanceDelay, cfg.MaxSessionTimeout = 0, scriptSession
	cfg.FromBrokers = []string{"group.min.session.timeout.ms", "offset.metadata.max.bytes"}
	s.state, s.waiting, s.inFlight = group.NewState(cfg), nil, nil
	s.state.UseBrokerLimits(map[string]int32{})
	for _, r := range s.records {
		s.state.Apply(r)
	}
	s.machine = New(Config{
		Modes: Modes{Other: s.mode}, MirrorEvery: 5 * time.Second, RequestTimeout: 5 * time.Second,
		RequireImport: s.requireImport,
		RejectDirect:  s.rejectDirect,
		IdleAfter:     2 * time.Hour, // so that a script can keep a group claimed without giving it members
		Topics:        scriptTopics{s.upstream},
		UpstreamID:    func() string { return "kafka" },
		DiskFull:      func() bool { return false },
		LogBusy:       func() bool { return false },
	}, s.state)
	s.term++
	s.apply(s.state.Activate(s.now, s.term))
	s.machine.Activate(s.now, lapsed)
	s.machine.Start(s.now)
	s.advance(0)
}

func (s *script) directive(d *datadriven.TestData) {
	switch d.Cmd {
	case "step":
		for line := range strings.SplitSeq(d.Input, "\n") {
			s.send(line, false)
			s.advance(0)
			s.awaitClaim()
		}
	case "upstream":
		for line := range strings.SplitSeq(d.Input, "\n") {
			s.upstream.command(strings.Fields(line))
		}
	case "tick":
		s.tick(d)
	case "pause":
		s.now = s.now.Add(s.duration(d.CmdArgs[0].Key))
		s.state.Rearm(s.now)
	case "finish":
		for i, r := range s.inFlight {
			s.inFlight[i].at = cmp.Or(r.at, s.now)
			if r.at.IsZero() && len(d.CmdArgs) > 0 {
				s.inFlight[i].deliver = func(error) { r.deliver(s.errorNamed(d.CmdArgs[0].Key)) }
			}
		}
		s.advance(0)
	case "failover":
		s.rejectDirect = s.rejectDirect && !d.HasArg("allow-direct")
		if d.HasArg("mode") {
			s.mode = scriptMode(s.t, d)
		}
		after := "0s"
		d.MaybeScanArgs(s.t, "after", &after)
		s.now = s.now.Add(s.duration(after))
		s.activate(s.duration(after) >= ClaimSession)
	case "forget-bases":
		s.apply(s.state.Edit(s.now, func(e group.Editor) { e.DeleteBases(scriptGroup) }))
	case "release-all":
		s.machine.ReleaseAll(s.now)
		s.advance(time.Second)
		s.printf("left to release: %+v", s.machine.Releasing())
	case "handover", "adopt":
		to, err := s.machine.Plan(s.now, scriptGroup, d.Cmd == "adopt")
		if err == nil {
			err = s.machine.Migrate(s.now, scriptGroup, to, "operator")
		}
		if err != nil {
			s.printf("error: %v", err)
		}
		s.advance(0)
	case "configure":
		values := map[string]string{d.CmdArgs[0].Key: d.CmdArgs[0].Vals[0]}
		s.apply(s.state.Edit(s.now, func(e group.Editor) { e.Configure(scriptGroup, values) }))
	case "reveal-limits":
		s.state.UseBrokerLimits(map[string]int32{"group.min.session.timeout.ms": 1, "offset.metadata.max.bytes": 9000})
	case "state":
		s.printState()
	default:
		d.Fatalf(s.t, "unknown directive %s", d.Cmd)
	}
}

// awaitClaim advances the clock while a transactional group's request waits for the placeholder to join.
func (s *script) awaitClaim() {
	e := s.machine.entries[scriptGroup]
	if len(s.waiting) > 0 && s.machine.Owner(scriptGroup).Transactional() && e.isRunning(Join) {
		s.advance(max(0, s.upstream.heardAt.Sub(s.now)))
	}
}

func (s *script) tick(d *datadriven.TestData) {
	const interval = 3 * time.Second
	var clients []string
	var committer string
	d.MaybeScanArgs(s.t, "commits", &committer)
	d.MaybeScanArgs(s.t, "heartbeats", &clients)
	left := s.duration(d.CmdArgs[0].Key)
	for ; committer != "" && left >= time.Hour; left -= time.Hour {
		s.send(committer+" commit orders/0:10", true)
		s.advance(time.Hour)
	}
	for ; len(clients) > 0 && left >= interval; left -= interval {
		for _, name := range clients {
			s.send(name+" heartbeat", true)
		}
		s.advance(interval)
	}
	s.advance(left)
}

// advance moves the clock forward and does everything that becomes due.
func (s *script) advance(d time.Duration) {
	for until, rounds := s.now.Add(d), 0; ; rounds++ {
		s.applyOutput()
		at := earlier(s.state.Deadline(), s.machine.Deadline())
		for _, r := range s.inFlight {
			at = earlier(at, r.at)
		}
		for _, c := range s.waiting {
			at = earlier(at, c.until)
		}
		switch {
		case at.IsZero() || at.After(until):
			s.now = until
			return
		case at.After(s.now):
			s.now, rounds = at, 0
		case rounds > 1000:
			s.t.Fatalf("the Machine spins at %v: %v", s.now.Sub(scriptEpoch), s.lines[max(0, len(s.lines)-10):])
		}
		s.runDue()
	}
}

// runDue handles one event that is due.
func (s *script) runDue() {
	isDue := func(at time.Time) bool { return !at.IsZero() && !at.After(s.now) }
	if i := slices.IndexFunc(s.waiting, func(c *scriptCall) bool { return isDue(c.until) }); i >= 0 {
		c := s.waiting[i]
		s.waiting = slices.Delete(s.waiting, i, i+1)
		s.route(c)
	} else if i := slices.IndexFunc(s.inFlight, func(r scriptResult) bool { return isDue(r.at) }); i >= 0 {
		r := s.inFlight[i]
		s.inFlight = slices.Delete(s.inFlight, i, i+1)
		r.deliver(nil)
	} else if isDue(s.state.Deadline()) {
		s.apply(s.state.Tick(s.now))
	} else {
		s.machine.Tick(s.now)
	}
}

// applyOutput carries out the Machine's output.
func (s *script) applyOutput() {
	out := s.machine.TakeOutput()
	s.store(out.Records)
	for _, l := range out.Logs {
		text := l.Level.String() + " " + l.Message
		for field := range slices.Chunk(l.Fields, 2) {
			if field[0] != "group" && field[0] != "hint" {
				value, _, _ := strings.Cut(fmt.Sprint(field[1]), ": ") // without kerr's description
				text += fmt.Sprintf(" %s=%q", field[0], value)
			}
		}
		if l.Level > slog.LevelDebug {
			s.printf("%s", text)
		}
	}
	s.reply(out.Replies)
	if len(out.Wake) > 0 {
		for _, c := range s.waiting {
			c.until = s.now
		}
	}
	for _, a := range out.Actions {
		s.start(a)
	}
}

// start executes an action upstream, and schedules its result.
func (s *script) start(a *Action) {
	slices.SortFunc(a.Offsets, func(a, b group.Offset) int { return a.Compare(b.Partition) })
	var result *Result
	var at time.Time
	if s.upstream.takeHold("request " + a.Kind.String()) {
		s.printf("> %s: delayed", showScriptAction(a))
	} else {
		var takes time.Duration
		result, takes = s.upstream.execute(a)
		at = s.now.Add(takes)
	}
	if s.upstream.takeHold(a.Kind.String()) {
		at = time.Time{}
		s.printf("> %s: held", showScriptAction(a))
	}
	s.inFlight = append(s.inFlight, scriptResult{at, func(instead error) {
		if result == nil {
			result, _ = s.upstream.execute(a)
		}
		if instead != nil {
			result = &Result{Err: instead}
		}
		isHeartbeat := a.Kind == Check && len(a.Topics) == 0 && result.Err == nil
		if isIdle := a.Kind == FindStarts && len(result.Starts) == 0; !isHeartbeat && !isIdle {
			s.printf("> %s: %s", showScriptAction(a), showScriptResult(a, result))
		}
		s.machine.Finish(s.now, a, result)
	}})
}

// apply handles effects that do not come from the Machine.
func (s *script) apply(e group.Effects) {
	s.machine.Observe(s.now, e.Records)
	s.store(e.Records)
	s.reply(e.Replies)
}

// store keeps records, and prints those that concern ownership.
func (s *script) store(records []group.Record) {
	for i, r := range records {
		s.records[string(r.Key)] = r
		one := group.NewState(group.DefaultConfig())
		one.Apply(r)
		switch kind := group.RecordKind(r.Key[0])<<8 | group.RecordKind(r.Key[1]); {
		case kind == group.ImportRecord:
			s.printf("+ import %s", scriptImportStates[decodeImport(r.Value).state])
		case kind == group.OwnerRecord:
			s.printf("+ owner %s", showScriptOwner(StoredOwner(one, scriptGroup)))
		case kind == group.EventsRecord && r.Value != nil:
			events := group.DecodeEvents(r.Value)
			e := events[len(events)-1]
			for _, m := range e.Moves {
				s.printf("+ %s %s/%d: %d to %d", e.Action, m.Topic, m.Partition, m.From, m.To)
			}
		case kind == group.LapseRecord:
			s.printf("+ lapse %v", r.Value != nil)
		case kind == 1 && startsImportedDeletion(records[i:]): // its tombstone is printed
		case kind == 1: // Kafka's OffsetCommitKey
			c, _ := group.ChangeOf(r)
			p := group.Partition{Topic: string(c.Topic), Index: c.Partition}
			if o, ok := one.Offset(scriptGroup, p, scriptTopics{}); ok {
				s.printf("+ offset %s", showScriptOffsets([]group.Offset{o}))
			} else {
				s.printf("+ offset %s/%d deleted", p.Topic, p.Index)
			}
		}
	}
}

// startsImportedDeletion reports whether records start with an import of the offset -1 and its tombstone.
func startsImportedDeletion(records []group.Record) bool {
	c, _ := group.ReadCommit(scriptGroup, records[0])
	tombstoneFollows := len(records) > 1 && records[1].Value == nil && slices.Equal(records[0].Key, records[1].Key)
	return c.Imported && c.Offset < 0 && tombstoneFollows
}

// printf adds a line of output, or counts it if it repeats one of the actions or heartbeats just before it.
func (s *script) printf(format string, args ...any) {
	text := fmt.Sprintf(format, args...)
	for i, l := range slices.Backward(s.lines) {
		if l.text[0] != '>' && !strings.Contains(l.text, " heartbeat: ") {
			break
		} else if l.text == text {
			s.lines[i].repeats++
			return
		}
	}
	s.lines = append(s.lines, scriptLine{at: s.now.Sub(scriptEpoch).Truncate(10 * time.Millisecond), text: text})
}

func (s *script) printState() {
	m, u := s.machine, s.upstream
	s.printf("sidecars: owner %s, import %s, members %d, offsets [%s]", showScriptOwner(m.Owner(scriptGroup)),
		scriptImportStates[m.importOf(scriptGroup).state], s.state.Info(scriptGroup).Members,
		showScriptOffsets(slices.Collect(s.state.Offsets(scriptGroup, scriptTopics{}))))
	if value := s.state.Lookup(group.ConfigRecord, scriptGroup); value != nil {
		for _, c := range s.state.Config(scriptGroup) {
			if c.Overridden {
				s.printf("sidecars: %s=%s", c.Name, c.Value)
			}
		}
	}
	members := slices.Clone(u.members)
	u.expire()
	if u.claim != (Claim{}) {
		members = append(members, fmt.Sprint(u.claim.MemberID, u.subscription))
	}
	s.printf("upstream: members %v, offsets [%s]", members, showScriptOffsets(scriptOffsetList(u.offsets)))
	for _, name := range slices.Sorted(maps.Keys(u.config)) {
		s.printf("upstream: %s=%s", name, *u.config[name])
	}
	m.updateStatus()
	status := m.Status()
	text := fmt.Sprintf("status: tracked %d", status.Tracked)
	names := []string{"claimed", "blocked", "troubled", "waiting", "served locally", "kept", "denied", "unprotected"}
	for i, n := range []int{
		status.Claimed, status.Blocked, status.Troubled, status.Waiting, status.ServedWithoutImport, status.Kept, status.Denied,
		status.Unprotected,
	} {
		if n != 0 {
			text += fmt.Sprintf(", %s %d", names[i], n)
		}
	}
	if m.entries[scriptGroup] != nil && m.entries[scriptGroup].sync.isBehind() {
		text += ", behind"
	}
	s.printf("%s", text)
}

func (s *script) duration(text string) time.Duration {
	d, err := time.ParseDuration(text)
	if err != nil {
		s.t.Fatal(err)
	}
	return d
}

// offsets parses arguments of the form TOPIC/PARTITION[:OFFSET].
func (s *script) offsets(args []string) (all []group.Offset) {
	for _, arg := range args {
		topic, rest, _ := strings.Cut(arg, "/")
		partition, offset, _ := strings.Cut(rest, ":")
		index, err := strconv.Atoi(partition)
		if err != nil {
			s.t.Fatalf("%s: %v", arg, err)
		}
		o := group.Offset{Partition: group.Partition{Topic: topic, Index: int32(index)}}
		o.Offset, _ = strconv.ParseInt(offset, 10, 64)
		all = append(all, o)
	}
	return all
}

var scriptImportStates = [...]string{
	notImported: "none", imported: "imported", deleting: "deleting", stale: "stale",
	released: "released", idle: "idle",
}

func showScriptOwner(o Owner) string {
	phase := [...]string{"local", "returning", "writing", "vacating", "upstream", "adopting", "claiming"}[o.Phase]
	return phase + [...]string{"", " (transactions)", " (share)", " (streams)", " (KIP-848)", " (members)",
		" (transactions, members)"}[o.Reason]
}

// showScriptOffsets marks copies of upstream offsets with "*".
func showScriptOffsets(offsets []group.Offset) string {
	var texts []string
	for _, o := range offsets {
		text := fmt.Sprintf("%s/%d:%d", o.Topic, o.Index, o.Offset)
		if o.Imported {
			text += "*"
		}
		texts = append(texts, text)
	}
	return strings.Join(texts, " ")
}

func showScriptAction(a *Action) string {
	text := a.Kind.String()
	switch a.Kind {
	case Join:
		text += fmt.Sprint(" ", a.Offer.Topics)
		if !a.Offer.IsOpen() {
			text += " exclusively"
		}
	case Check:
		if len(a.Topics) > 0 {
			text += fmt.Sprint(" ", a.Topics)
		}
	case Write:
		text += " " + strings.ReplaceAll(showScriptOffsets(a.Offsets), "*", "")
	case DeleteOffsets:
		for _, p := range a.Partitions {
			text += fmt.Sprintf(" %s/%d", p.Topic, p.Index)
		}
	}
	if a.Claim != (Claim{}) && a.Kind != Read {
		text += " as " + a.Claim.MemberID
	}
	return text
}

func showScriptResult(a *Action, r *Result) string {
	switch g := &r.Group; {
	case r.Err != nil, r.ConfigErr != nil && a.Kind == WriteConfig:
		return scriptErrorName(cmp.Or(r.Err, r.ConfigErr))
	case len(r.Codes) > 0:
		return scriptCodeName(slices.Max(slices.Collect(maps.Values(r.Codes))))
	case r.NotDeleted:
		return "not deleted"
	case a.Kind == Join:
		return r.Claim.MemberID
	case a.Kind == FindStarts:
		return fmt.Sprint(r.Starts)
	case a.Kind >= Check:
		return "ok"
	case len(g.Members) > 0 || a.Kind == Describe:
		return fmt.Sprintf("members %v", g.Members)
	}
	text := "[" + showScriptOffsets(r.Offsets) + "]"
	for _, p := range r.Pending {
		text += fmt.Sprintf(", %s/%d pending", p.Topic, p.Index)
	}
	if r.Group.Holder != "" {
		text += ", claimed"
	}
	if len(r.Group.Waiting) > 0 {
		text += fmt.Sprint(", waiting ", r.Group.Waiting)
	}
	return text
}

// scriptTopics has the topics orders and payments, with two partitions each.
type scriptTopics struct {
	upstream *scriptUpstream // without it, no topic is hidden
}

const scriptPartitions = 2

func (t scriptTopics) Topic(name string) (id [16]byte, partitions int32, known bool) {
	if name != "orders" && name != "payments" {
		return id, 0, false
	}
	if t.upstream == nil || !t.upstream.lacksTopicIDs {
		copy(id[:], name)
	}
	return id, scriptPartitions, true
}

func (scriptTopics) TopicName(id [16]byte) (string, bool) {
	return strings.TrimRight(string(id[:]), "\x00"), id != [16]byte{}
}

func (scriptTopics) Fresh(string, time.Duration) bool { return true }

func (t scriptTopics) IsHidden(name string, _ [16]byte) bool {
	return t.upstream != nil && slices.Contains(t.upstream.hiddenTopics, name)
}
