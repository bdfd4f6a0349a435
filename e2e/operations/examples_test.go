//go:build e2e

package operations

import (
	"encoding/csv"
	"errors"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
	"github.com/offset-sidecar/offset-sidecar/e2e/rig"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
	"github.com/twmb/franz-go/pkg/kadm"
)

// startExampleTargets returns the two addresses that the examples run against: a sidecar in front of a real Kafka,
// and 'offset-sidecar dev'.
func startExampleTargets(t *testing.T) (proxied, dev string) {
	t.Helper()
	d := rig.NewSidecar(t, "")
	d.Subcommand, d.Args = "dev", nil
	rig.Check(t, d.Up())
	return rig.StartSidecar(t, rig.SharedKafka(t, lab.Newest)).Addr(), d.Addr()
}

// exampleCommand returns a command that runs in examples/dir and connects to addr.
func exampleCommand(t *testing.T, dir, addr, program string, args ...string) *exec.Cmd {
	t.Helper()
	p := rig.Paths(t)
	cmd := exec.Command(program, args...)
	cmd.Dir = filepath.Join(p.Root, "examples", dir)
	cmd.Env = append(os.Environ(), "BOOTSTRAP_SERVERS="+addr, "NODE_PATH="+filepath.Join(p.Cache, "js/node_modules"))
	return cmd
}

// chatPrograms are the chat-room example's programs, by language. The language is also the user name.
var chatPrograms = map[string]func(t *testing.T, addr string) *exec.Cmd{
	"go": func(t *testing.T, addr string) *exec.Cmd {
		bin, err := lab.Build("./examples/chat-room/go")
		rig.Check(t, err)
		return exampleCommand(t, "chat-room/go", addr, bin, "go")
	},
	"java": func(t *testing.T, addr string) *exec.Cmd {
		return exampleCommand(t, "chat-room/java", addr, "java", "-Xmx96m", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1",
			"-cp", filepath.Join(rig.Paths(t).Cache, "chat-java")+"/*", "Chat.java", "java")
	},
	"node": func(t *testing.T, addr string) *exec.Cmd {
		return exampleCommand(t, "chat-room/node", addr, "node", "chat.js", "node")
	},
	"python": func(t *testing.T, addr string) *exec.Cmd {
		return exampleCommand(t, "chat-room/python", addr,
			filepath.Join(rig.Paths(t).Cache, "python/bin/python"), "chat.py", "python")
	},
	"python-ng": func(t *testing.T, addr string) *exec.Cmd { // the same program with an older library, which uses older request versions
		cmd := exampleCommand(t, "chat-room/python", addr,
			filepath.Join(rig.Paths(t).Cache, "python/bin/python"), "chat.py", "python-ng")
		cmd.Env = append(cmd.Env, "PYTHONPATH="+filepath.Join(rig.Paths(t).Cache, "python-ng"))
		return cmd
	},
	"rust": func(t *testing.T, addr string) *exec.Cmd {
		return exampleCommand(t, "chat-room/rust", addr, filepath.Join(rig.Paths(t).Cache, "chat-rust/debug/chat"), "rust")
	},
}

// chatRoom is the expected state of the chat room: who is present, and all messages so far.
type chatRoom struct {
	addr     string
	messages []string // "USER: MESSAGE"
	present  map[string]*chatter
}

type chatter struct {
	*lab.Process
	since int // index of the first message that it should receive
}

// enter starts the programs. Each should receive the messages from index since.
func (r *chatRoom) enter(t *testing.T, since int, names ...string) {
	t.Helper()
	for _, name := range names {
		p, err := lab.StartCommand("chat in "+name, chatPrograms[name](t, r.addr))
		rig.Check(t, err)
		r.present[name] = &chatter{Process: p, since: since}
	}
}

// talk has each named program send the message in turn, and waits until everyone present has received exactly the
// expected messages.
func (r *chatRoom) talk(t *testing.T, message string, names ...string) {
	t.Helper()
	for _, name := range names {
		rig.Check(t, r.present[name].WriteLine(message))
		r.messages = append(r.messages, name+": "+message)
		wait.NoError(t, func() error { return r.checkHeard() })
	}
}

func (r *chatRoom) checkHeard() error {
	for name, c := range r.present {
		own := func(line string) bool { return strings.HasPrefix(line, name+": ") }
		want := slices.DeleteFunc(slices.Clone(r.messages[c.since:]), own)
		if got := c.heard(); !slices.Equal(got, want) {
			return fmt.Errorf("%s received %q, want %q; its output:\n%s", name, got, want, c.Tail(30))
		}
	}
	return nil
}

// heard returns the chat messages that the program has printed.
func (c *chatter) heard() []string {
	return slices.DeleteFunc(c.Lines(), func(line string) bool {
		user, _, found := strings.Cut(line, ": ")
		return !found || chatPrograms[user] == nil
	})
}

// Programs in five languages chat in one room. Each is away for a while, after leaving or being killed, and then
// receives exactly the messages that it missed.
func TestChatRoomExampleDeliversMissedMessages(t *testing.T) {
	t.Parallel()
	rig.Install(t, "examples")
	proxied, dev := startExampleTargets(t)
	leave := func(t *testing.T, c *chatter) {
		rig.Check(t, c.CloseStdin())
		code, err := c.Wait()
		rig.Check(t, err)
		if code != 0 {
			t.Errorf("exit status %d:\n%s", code, c.Tail(30))
		}
	}
	die := func(_ *testing.T, c *chatter) { c.Kill() }
	rig.RunPhase(t, "against", map[string]func(*testing.T){
		"a sidecar": func(t *testing.T) {
			runChat(t, proxied, leave)
		},
		"dev": func(t *testing.T) {
			runChat(t, dev, die)
		},
	}, func(t *testing.T, run func(*testing.T)) { run(t) })
}

func runChat(t *testing.T, addr string, end func(*testing.T, *chatter)) {
	r := &chatRoom{addr: addr, present: map[string]*chatter{}}
	defer func() {
		for _, c := range r.present {
			c.Kill()
		}
	}()
	all := slices.Sorted(maps.Keys(chatPrograms))
	r.enter(t, 0, all...)
	r.talk(t, "hello", all...)
	for _, half := range [][]string{{"go", "node", "rust"}, {"java", "python", "python-ng"}} {
		left := len(r.messages)
		for _, name := range half {
			rig.WaitCaughtUp(t, rig.NewAdmin(t, addr), "chat-"+name, "chat-room")
			end(t, r.present[name])
			delete(r.present, name)
		}
		for i := range 3 {
			r.talk(t, fmt.Sprint("you miss this, ", i), slices.Sorted(maps.Keys(r.present))...)
		}
		r.enter(t, left, half...)
		r.talk(t, "we are back", half...)
	}
}

// prices holds the lines of the stock-market example's CSV file and the expected output for each month.
type prices struct {
	lines  []string
	months []month
}

type month struct {
	offset int    // of its first day
	line   string // the expected output
}

func readPrices(t *testing.T) prices {
	t.Helper()
	text, err := os.ReadFile(filepath.Join(rig.Paths(t).Root, "examples/stock-market/prices.csv"))
	rig.Check(t, err)
	rows, err := csv.NewReader(strings.NewReader(string(text))).ReadAll()
	rig.Check(t, err)
	p := prices{lines: strings.Split(strings.TrimSpace(string(text)), "\n")}
	number := func(s string) float64 {
		f, err := strconv.ParseFloat(s, 64)
		rig.Check(t, err)
		return f
	}
	var name, open, last string
	var first int
	var high, low, volume float64
	for i, row := range rows[1:] {
		if row[0][:7] != name {
			if name != "" {
				p.months = append(p.months, month{first,
					fmt.Sprintf("%s from offset %d: open %s high %.2f low %.2f close %s volume %.0f",
						name, first, open, high, low, last, volume)})
			}
			name, first, open, high, low, volume = row[0][:7], i, row[3], number(row[4]), number(row[5]), 0
		}
		high, low, last, volume = max(high, number(row[4])), min(low, number(row[5])), row[1], volume+number(row[2])
	}
	return p
}

// stockMarket runs the stock market's programs in one language.
type stockMarket struct {
	addr     string
	language string
}

func (m stockMarket) start(t *testing.T, program string, args ...string) *lab.Process {
	t.Helper()
	interpreter, file := "node", program+".js"
	if m.language == "python" {
		interpreter, file = filepath.Join(rig.Paths(t).Cache, "python/bin/python"), program+".py"
	}
	p, err := lab.StartCommand(program+" in "+m.language,
		exampleCommand(t, "stock-market/"+m.language, m.addr, interpreter, append([]string{file}, args...)...))
	rig.Check(t, err)
	t.Cleanup(p.Kill)
	return p
}

// produce sends the days with the offsets from to to-1.
func (m stockMarket) produce(t *testing.T, p prices, from, to int) {
	t.Helper()
	file := filepath.Join(t.TempDir(), "some.csv")
	text := strings.Join(append(p.lines[:1:1], p.lines[from+1:to+1]...), "\n") + "\n"
	rig.Check(t, os.WriteFile(file, []byte(text), 0o644))
	producer := m.start(t, "produce", file)
	code, err := producer.Wait()
	rig.Check(t, err)
	if want := fmt.Sprint("sent up to offset ", to-1); code != 0 || !slices.Contains(producer.Lines(), want) {
		t.Fatalf("producer exited with status %d, want 0 and the line %q:\n%s", code, want, producer.Tail(30))
	}
}

// waitPrinted waits until the consumer has printed exactly these months and its group has committed the offset next.
func waitPrinted(t *testing.T, consumer *lab.Process, adm *kadm.Client, months []month, next int) {
	t.Helper()
	wait.NoError(t, func() error {
		lines := slices.DeleteFunc(consumer.Lines(), func(line string) bool {
			return !strings.Contains(line, " from offset ")
		})
		var want []string
		for _, m := range months {
			want = append(want, m.line)
		}
		if !slices.Equal(lines, want) {
			return fmt.Errorf("%s printed\n%s\ninstead of\n%s", consumer.Name, consumer.Tail(30), strings.Join(want, "\n"))
		}
		committed, err := adm.FetchOffsets(t.Context(), "monthly-prices")
		if err != nil {
			return err
		}
		if at, ok := committed.Lookup("stock-market", 0); !ok || at.At != int64(next) {
			return errors.New("the next month is not committed yet")
		}
		return nil
	})
}

// A consumer that aggregates months is stopped in the middle of one, and its successor is killed. Each month is
// printed once with the right totals, because a consumer resumes at the start of the month. Finally a consumer starts
// from an explicit offset.
func TestStockMarketExamplePrintsEachMonthOnce(t *testing.T) {
	t.Parallel()
	proxied, dev := startExampleTargets(t)
	rig.RunPhase(t, "against", map[string]func(*testing.T){
		"a sidecar": func(t *testing.T) {
			runStockMarket(t, stockMarket{proxied, "python"}, stockMarket{proxied, "node"})
		},
		"dev": func(t *testing.T) {
			runStockMarket(t, stockMarket{dev, "node"}, stockMarket{dev, "python"})
		},
	}, func(t *testing.T, run func(*testing.T)) { run(t) })
}

func runStockMarket(t *testing.T, one, other stockMarket) {
	p, adm := readPrices(t), rig.NewAdmin(t, one.addr)
	may, september := p.months[4].offset+10, p.months[8].offset+10 // mid-month
	end := len(p.lines) - 2                                        // the file ends with the first day of a month

	consumer := one.start(t, "consume")
	one.produce(t, p, 0, may)
	waitPrinted(t, consumer, adm, p.months[:4], p.months[4].offset)
	terminateProcess(t, consumer)

	other.produce(t, p, may, september)
	consumer = other.start(t, "consume")
	waitPrinted(t, consumer, adm, p.months[4:8], p.months[8].offset)
	consumer.Kill()

	other.produce(t, p, september, end+1)
	consumer = other.start(t, "consume") // the other language would be refused while the killed consumer is a member
	waitPrinted(t, consumer, adm, p.months[8:], end)
	terminateProcess(t, consumer)

	for _, m := range []stockMarket{one, other} {
		consumer = m.start(t, "consume", strconv.Itoa(p.months[6].offset))
		waitPrinted(t, consumer, adm, p.months[6:], end)
		terminateProcess(t, consumer)
	}
}

// terminateProcess sends SIGTERM and checks that the process exits with status 0.
func terminateProcess(t *testing.T, p *lab.Process) {
	t.Helper()
	rig.Check(t, p.Signal(syscall.SIGTERM))
	code, err := p.Wait()
	rig.Check(t, err)
	if code != 0 {
		t.Errorf("exit status %d after SIGTERM:\n%s", code, p.Tail(30))
	}
}
