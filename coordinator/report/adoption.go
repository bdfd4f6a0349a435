package report

// checkAdoption reports an automatic adoption that waits for stalled members. A bad record would hold it up forever,
// and only a group that the sidecars own can be paused, so the advice follows that for the worst problem.
func (r *Report) checkAdoption(p *problems) {
	if r.AdoptionAwaits == "" {
		return
	}

	p.add("The sidecars do not adopt the group while these members are stalled: " + r.AdoptionAwaits + ".")

	add := (*p)[0].advise
	add("restart any of these members that hangs: %s", r.AdoptionAwaits)
	add("to pause a partition or seek live, adopt the group first; all members then stop until the stalled ones " +
		"poll or are restarted").with(r.migrate("adopt"))
}

// checkUnadopted reports why a group that consumes is not adopted.
func (r *Report) checkUnadopted(p *problems) {
	if r.OverLimit != "" {
		p.add("The group cannot be adopted, because "+r.OverLimit+".")("%s", r.OverLimitHint)
		return
	}

	if r.AdoptionAwaitsOffsets != "" {
		add := p.add("The sidecars do not adopt the group while it has no offset in "+r.AdoptionAwaitsOffsets+".",
			"A consumer with auto.offset.reset=latest would skip the records that arrive there during the adoption.")
		add("wait until the group has committed there; to adopt it now, which skips nothing if the consumers have " +
			"auto.offset.reset=earliest or no record arrives there meanwhile, run").with(r.migrate("adopt"))
	}
}
