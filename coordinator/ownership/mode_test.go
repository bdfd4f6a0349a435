package ownership

import "testing"

func TestPatternsChooseTheMode(t *testing.T) {
	modes := Modes{Rules: []ModeRule{{"test-*", Off}, {"*???!", Off}, {"a/*/c?", ImportOffsets}}, Other: MirrorOffsets}
	for id, want := range map[string]Mode{
		"test-": Off, "test-1": Off, "a/b/b/cd": ImportOffsets, "a/b/cé": ImportOffsets, "a€b!": Off,
		"tes": MirrorOffsets, "€b!": MirrorOffsets, "a/b/c": MirrorOffsets, "": MirrorOffsets,
	} {
		if got := modes.Of(id); got != want {
			t.Errorf("group %q has mode %d, want %d", id, got, want)
		}
	}
}
