package report

import (
	"fmt"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/health"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
)

// FormatLimit returns a rate such as "200 records a second".
func FormatLimit(rate int64) string {
	if rate == 1 {
		return "1 record a second"
	}
	return phrase.Thousands(rate) + " records a second"
}

// DescribeLimit returns a limit's rate, its times and its author. The text is not escaped.
func DescribeLimit(l *group.Limit) string {
	text := FormatLimit(l.Rate) + ", set at " + phrase.ExactTime(l.Since.Local())
	if !l.Until.IsZero() {
		text += " until " + phrase.ExactTime(l.Until.Local())
	}
	return text + l.Attribution()
}

// DescribeLimit is like DescribePauses for the rate limit.
func (r *Report) DescribeLimit() (lines []string) {
	if r.IsLimited() {
		lines = append(lines, DescribeLimit(r.Control.Limit))
	}
	return lines
}

// IsLimited reports whether the group has a rate limit.
func (r *Report) IsLimited() bool { return r.control().Limit != nil }

// checkLimit reports a rate limit, in place of any advice on how to read faster.
func (r *Report) checkLimit(p *problems) {
	if !r.IsLimited() {
		return
	}

	limit := r.Control.Limit
	until := "the limit is ended"
	if !limit.Until.IsZero() {
		until = r.formatDeadline(limit.Until)
	}
	verdict := fmt.Sprintf("An operator limited the group to %s at %s (%s ago), until %s.",
		FormatLimit(limit.Rate), limit.Since.Format(timeOfDay), r.formatSince(limit.Since), until)

	var details []string
	if r.Control.DropsPrefetch {
		details = append(details, "Its members are revoking their partitions once, to drop what they have prefetched.")
	}
	if health.StatusOf(r.Progress) == health.StatusBehind {
		details = append(details, "It is falling behind.")
	}
	if len(r.Members) > 0 {
		details = append(details, r.ratesSummary())
	}
	p.add(verdict, details...)("ask whoever set the limit whether its reason still applies; only if it does not, " +
		"raise the limit with another --rate, or end it").
		with(r.Address.Groups("throttle").With("--rate", "off", "--execute").ForGroups(r.Group))
}
