package quirks

import "testing"

func TestStreamsIsRecognizedByClientID(t *testing.T) {
	for id, want := range map[string]bool{"app-1f0c-StreamThread-1-consumer": true, "consumer-streams-1": false} {
		if got := IsStreamsClient(id); got != want {
			t.Errorf("%s: got %v, want %v", id, got, want)
		}
	}
}
