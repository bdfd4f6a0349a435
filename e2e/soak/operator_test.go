//go:build e2e && linux

package soak

import (
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
)

// operations are what an operator does during the faults.
var operations = []fault{
	{"migrate a group", func(f *injection) error { return f.migrate(pick(f.rand, groups).name) }},
	{"migrate a group and back", func(f *injection) error {
		name := pick(f.rand, groups).name
		if err := f.migrate(name); err != nil {
			return err
		}
		f.wait()
		return f.migrate(name)
	}},
	{"seek", (*injection).seek},
	{"pause a partition", (*injection).pausePartition},
}

// run repeats a command through one sidecar after another until it succeeds, as it must once the faults have ended.
func (f *injection) run(args ...string) error {
	binary, err := lab.Binary()
	if err != nil {
		return err
	}
	for n := rand.IntN(podCount); f.t.Context().Err() == nil; n++ {
		p := f.pods[n%podCount]
		f.log.Printf("operator: %v through %s", args, p.name)
		out, err := lab.Run(nil, binary, append(args, "--execute", "--bootstrap", p.Addr())...)
		f.log.Printf("operator: failed=%t\n%s", err != nil, out)
		if err == nil {
			return nil
		}
		time.Sleep(time.Second)
	}
	return f.t.Context().Err()
}

// migrate moves a group to the coordinator that does not own it.
func (f *injection) migrate(name string) error {
	if f.upstream[name] = !f.upstream[name]; f.upstream[name] {
		return f.run("handover", name)
	}
	return f.run("adopt", name)
}

// localPartition picks a partition of a group without transactions, and adopts the group if necessary.
func (f *injection) localPartition() (p groupPartition, topicFlag string, err error) {
	g := pick(f.rand, groups)
	for g.copies {
		g = pick(f.rand, groups)
	}
	p, f.upstream[g.name] = groupPartition{g.name, f.rand.Int32N(partitions)}, false
	err = f.run("adopt", g.name)
	return p, fmt.Sprintf("--topic=%s:%d", inputTopic, p.partition), err
}

// seek moves a running group back by 20 records, which it must then read again.
func (f *injection) seek() error {
	p, topic, err := f.localPartition()
	if err != nil {
		return err
	}

	seek := &rewind{target: int64(f.records.rewind(p, 20)), oldPosition: f.offsets.lowestCurrent(p)}
	f.seeks.Store(p, seek)
	newOffset := f.offsets.send(p, seek.target)
	if err := f.run("groups", "seek", p.group, topic, "--to", fmt.Sprint(seek.target), "--live"); err != nil {
		return err
	}

	f.offsets.acknowledge(newOffset)
	seek.succeed()
	return nil
}

func (f *injection) pausePartition() error {
	p, topic, err := f.localPartition()
	if err == nil {
		err = f.run("groups", "pause", p.group, topic)
	}
	if err != nil {
		return err
	}
	f.owners.record(ownerChange{p, pausedOwner, true, time.Now()})
	f.wait()
	f.owners.record(ownerChange{p, pausedOwner, false, time.Now()})
	return f.run("groups", "resume", p.group, topic)
}
