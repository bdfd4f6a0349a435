package phrase

import (
	"testing"
)

func TestGroupIDsAreQuotedAsCommandArguments(t *testing.T) {
	for want, groups := range map[string][]string{"orders": {"orders"}, "'two words' ''": {"two words", ""}, "-- a -b": {"a", "-b"}} {
		if got := GroupArgs(groups...); got != want {
			t.Errorf("%s, not %s", got, want)
		}
	}
}

func TestMistypedNameGetsSuggestion(t *testing.T) {
	known := []string{"a", "orders", "orders-eu", "Payments", "größe", "hangs"}
	for name, want := range map[string]string{
		"ordesr": "orders", "order": "orders", "orders-ue": "orders-eu", "payments": "Payments", "hnags": "hangs", "grösse": "größe",
		"orders": "", "b": "", "": "", "invoices": "", "orders-us-east": "",
	} {
		if got := DidYouMean(name, known); got != "" && got != "; did you mean "+want+"?" || (got == "") != (want == "") {
			t.Errorf("%s: %q, not %q", name, got, want)
		}
	}
}
