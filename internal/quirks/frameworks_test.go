package quirks

import "testing"

func TestFrameworkIsRecognizedByAssignorOrOwnChangelog(t *testing.T) {
	for _, test := range []struct {
		assignor, group, topic string
		want                   string
		isChangelog            bool
	}{
		{"stream", "app", "orders", "Kafka Streams", false},
		{"faust", "app", "orders", "Faust", false},
		{"faust", "app", "app-counts-changelog", "Faust", true},
		{"range", "app", "app-counts-changelog", "", false},
		{"range", "app", "changelog__app--orders--default", "Quix Streams", true},
		{"", "app", "changelog__app--orders--default", "Quix Streams", true},
		{"range", "acme-prod-app", "acme-prod-changelog__app--orders--default", "Quix Streams", true},
		{"range", "audit", "changelog__app--orders--default", "", false},
		{"range", "app", "changelog__app2--orders--default", "", false},
		{"", "app", "orders", "", false},
	} {
		if got := FrameworkOf(test.assignor, test.group, []string{test.topic}).Name; got != test.want {
			t.Errorf("%+v: got the framework %q", test, got)
		}
		if got := IsChangelog(test.assignor, test.group, test.topic); got != test.isChangelog {
			t.Errorf("%+v: IsChangelog returns %v", test, got)
		}
	}
}
