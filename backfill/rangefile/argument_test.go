package rangefile

import "testing"

func TestArgumentNamesItsFirstAndLastOffset(t *testing.T) {
	for text, want := range map[string]Range{
		"a-1:2:17":    {Topic: "a-1", Partition: 2, Start: 17, Stop: 18},
		"a.b:0:17-20": {Topic: "a.b", Start: 17, Stop: 21},
	} {
		if got, err := ParseArgument(text); err != nil || got != want || got.Argument() != text {
			t.Errorf("%s: got %v (%v), want %v", text, got, err, want)
		}
	}
	for _, text := range []string{"", "t:17", "t:0:", "t:0:5-4", "t:-1:5", "a b:0:1", "t:4294967296:1", "t:0:9223372036854775807"} {
		if got, err := ParseArgument(text); err == nil {
			t.Errorf("%q was read as %v", text, got)
		}
	}
}
