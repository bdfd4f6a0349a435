package health

import (
	"fmt"
	"os"
	"strings"
	"testing"
)

func TestReleasedNamesAndNumbersStay(t *testing.T) {
	for name, want := range map[string]int{
		"paused": 0, "idle": 1, "moving": 2, "behind": 3, "uncommitted": 4, "unread": 5, "stalled": 6,
		"crashing": 6, "refused": NoNumber, "unmirrored": NoNumber,
	} {
		if got := Statuses[StatusOf(name)]; got.Name != name || got.Number != want {
			t.Errorf("%s is %q with the number %d, want %d", name, got.Name, got.Number, want)
		}
	}
}

func TestGroupShowsTheWorstOfItsProgressAndConditions(t *testing.T) {
	for _, test := range []struct {
		progress   Status
		conditions Conditions
		want       Status
		number     int
	}{
		{StatusUnknown, Conditions{}, StatusUnknown, NoNumber},
		{StatusUnknown, Conditions{Crashing: true, Refused: true}, StatusCrashing, 6},
		{StatusMoving, Conditions{Refused: true, Unmirrored: true}, StatusRefused, 2},
		{StatusStalled, Conditions{Refused: true}, StatusRefused, 6},
		{StatusPaused, Conditions{Unmirrored: true}, StatusUnmirrored, 0},
		{StatusBehind, Conditions{Unmirrored: true}, StatusBehind, 3},
	} {
		g := Group{Progress: test.progress, Status: StatusWith(test.progress, test.conditions)}
		if g.Status != test.want || g.StatusNumber() != test.number {
			t.Errorf("%q with %+v is %q (%d), want %q (%d)",
				test.progress, test.conditions, g.Status, g.StatusNumber(), test.want, test.number)
		}
	}
}

func TestManualHasEveryStatusWithItsNumber(t *testing.T) {
	page, err := os.ReadFile("../docs/guides/monitoring.md")
	if err != nil {
		t.Fatal(err)
	}
	for _, status := range Statuses[StatusUnknown+1:] {
		row := fmt.Sprintf("\n| `%s` (%d) |", status.Name, status.Number)
		if status.Number == NoNumber {
			row = fmt.Sprintf("\n| `%s` |", status.Name)
		}
		if !strings.Contains(string(page), row) {
			t.Errorf("monitoring.md has no row that starts with %q", row)
		}
	}
}
