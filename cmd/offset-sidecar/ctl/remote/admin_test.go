package remote

import "testing"

func TestYAMLOutputQuotesStringsThatYAML11WouldConvert(t *testing.T) {
	got, err := asYAML([]byte(`{"admin": "off", "groups": ["12:30", "web"], "ready": true}`))
	if want := "admin: \"off\"\ngroups:\n    - \"12:30\"\n    - web\nready: true\n"; err != nil || string(got) != want {
		t.Errorf("got %q and %v, want %q", got, err, want)
	}
}
