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
