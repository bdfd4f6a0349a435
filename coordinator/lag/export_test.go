package lag

import (
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/health"
)

// These are exported for the tests in package lag_test, which use packages that import this one.
var (
	NewScanHarness = newScanHarness
	Consumers      = consumers
	After          = after
)

func (w *scanHarness) Ends() []int64         { return w.ends }
func (w *scanHarness) Scan(o group.Overview) { w.poll(o) }
func (w *scanHarness) First() health.Group   { return w.shown.Groups[0] }
func (w *scanHarness) Results() *Snapshot    { return w.results.Latest() }

type ScanHarness = scanHarness

func (w *scanHarness) SetLog(p int, start, end int64) { w.logs["t"][p].start, w.ends[p] = start, end }
