package report

// checkUnreadableControl reports what a rollback has left of a group's pauses, seeks and rate limit.
func (r *Report) checkUnreadableControl(p *problems) {
	if !r.UnreadableControl {
		return
	}
	add := p.add("A later version has stored the group's pauses, seeks and rate limit in a form that this one cannot read. " +
		"Only the pauses and the limit that Kafka has a copy of are in force.")
	add("upgrade the sidecars to that version again, which finds them unchanged")
	add("or give them up: any pause, resume, throttle or live seek replaces them. To preview a pause, run").
		with(r.Address.Groups("pause").ForGroups(r.Group))
}
