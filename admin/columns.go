package admin

import (
	"cmp"
	"strconv"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/report"
)

// row is a group in a list.
type row struct {
	*report.GroupSummary
	isAtBroker bool // the list was built from a broker's responses
	isWatched  bool // by a command, at a broker
}

// column is a column of 'groups list'.
type column struct {
	title   string
	cell    func(row) string // "" for an unknown value
	shownIf func(row) bool   // if set, the table has the column only if this holds for some row

	// CSV has the columns with a name, in the order of their places. Scripts may count them, so a new one goes last.
	csvName  string
	csvPlace int
	csvCell  func(row) string // if it is not cell
}

// columns are those of every list of groups, in the order of the table.
var columns = []column{
	{
		title: "GROUP", cell: func(g row) string { return Abbreviate(g.Group) },
		csvName: "group", csvPlace: 1, csvCell: func(g row) string { return g.Group },
	},
	{
		title: "STATE", cell: stateCell,
		csvName: "state", csvPlace: 2, csvCell: func(g row) string { return g.State },
	},
	{
		title: "STATUS", cell: statusCell, shownIf: func(g row) bool { return !g.isAtBroker || g.isWatched },
		csvName: "status", csvPlace: 7, csvCell: func(g row) string { return g.Status },
	},
	{
		title: "MEMBERS", cell: func(g row) string { return countCell(g.Members) },
		csvName: "members", csvPlace: 3,
	},
	{
		title: "PARTITIONS", cell: func(g row) string { return countCell(g.Offsets) },
		csvName: "partitions", csvPlace: 4,
	},
	{
		title: "LAG", cell: markedLagCell,
		csvName: "lag", csvPlace: 5, csvCell: lagCell,
	},
	{
		title: "BEHIND", cell: func(g row) string { return formatSeconds(g.Behind) }, shownIf: isAtSidecars,
	},
	{
		title: "OWNER", cell: ownerCell, shownIf: func(g row) bool { return !g.isAtBroker || g.SidecarCluster != "" },
		csvName: "home", csvPlace: 6, csvCell: func(g row) string { return g.Home },
	},
	{
		title: "LAST REBALANCE", cell: func(g row) string { return FormatTime(g.LastRebalance) }, shownIf: isAtSidecars,
	},
	{
		title: "REFUSED", cell: refusedCell, shownIf: func(g row) bool { return g.Refused != nil },
	},
}

func isAtSidecars(g row) bool { return !g.isAtBroker }

// stateCell is empty for a group that does not exist, and for a claimed one, whose state at a broker is the claim's.
func stateCell(g row) string {
	switch {
	case g.State == report.DeadState, g.SidecarCluster != "":
		return ""
	case g.Kind == group.ConsumerType:
		return g.State + "/consumer"
	case g.isAtBroker && g.Reason != "":
		return g.State + "/" + g.Reason
	}
	return g.State
}

func statusCell(g row) string {
	if g.isAtBroker {
		return g.Status
	}
	return cmp.Or(g.Status, report.NotKnown)
}

func countCell(n int) string {
	if n < 0 {
		return ""
	}
	return strconv.Itoa(n)
}

func lagCell(g row) string {
	if g.Lag == nil {
		return ""
	}
	return strconv.FormatInt(*g.Lag, 10)
}

func markedLagCell(g row) string {
	if hasPartialLag(g) {
		return lagCell(g) + "+"
	}
	return lagCell(g)
}

func hasPartialLag(g row) bool { return g.Lag != nil && report.LagNote(g.Activity) != "" }

func ownerCell(g row) string {
	if g.isAtBroker {
		return FormatOwner(g.Home, g.SidecarCluster)
	}
	return FormatOwner(g.Home, g.Reason)
}

func refusedCell(g row) string {
	if g.Refused == nil {
		return ""
	}
	return g.Refused.Summary()
}
