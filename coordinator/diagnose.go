package coordinator

import "github.com/offset-sidecar/offset-sidecar/coordinator/group"

// Diagnose implements router.Loop.
func (l routerLoop) Diagnose(id string, cmd *group.Command) (findStalled func() []string) {
	r := l.c.newReport(id)
	events := l.c.state.Lookup(group.EventsRecord, id)
	return func() []string {
		r.Decode()
		r.Events = group.DecodeEvents(events)
		r.AddStalls(l.c.lagResults.Latest())
		return r.StalledFor(cmd)
	}
}
