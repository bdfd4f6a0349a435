package lag

import (
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/tracing"
)

// These are exported for report_test.go, which is in package lag_test because package report imports this one.
var (
	NewScanHarness = newScanHarness
	Consumers      = consumers
	After          = after
)

func (w *scanHarness) Ends() []int64         { return w.ends }
func (w *scanHarness) Scan(o group.Overview) { w.poll(o) }
func (w *scanHarness) First() tracing.Group  { return w.shown.Groups[0] }
func (w *scanHarness) Results() *Results     { return w.results }
