package command

import "testing"

func TestOwnershipKeepsItsWireFormat(t *testing.T) {
	for text, want := range map[string]Ownership{
		"here": {Home: "here"},
		"adopting, waits for a/10.0.0.1, b/10.0.0.2": {Home: "adopting", WaitsFor: "a/10.0.0.1, b/10.0.0.2"},
	} {
		if got := ParseOwnership(&text); got != want {
			t.Errorf("ParseOwnership(%q) = %+v, want %+v", text, got, want)
		}
		if got := want.String(); got != text {
			t.Errorf("%+v is written as %q, want %q", want, got, text)
		}
	}
}
