package rangefile

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
)

func TestConcurrentAddsLoseNothing(t *testing.T) {
	path := filepath.Join(t.TempDir(), "gap.json")
	var adds sync.WaitGroup
	for _, r := range (Ranges{orders(0, 10, 20), orders(0, 12, 15), orders(0, 20, 30), orders(0, 50, 60)}) {
		adds.Go(func() {
			if _, err := Add(path, File{Group: "billing", Ranges: Ranges{r}}); err != nil {
				t.Error(err)
			}
		})
	}
	adds.Wait()

	file, err := Read(path)
	if want := (Ranges{orders(0, 10, 30), orders(0, 50, 60)}); err != nil || !slices.Equal(file.Ranges, want) {
		t.Errorf("got %v, %v; want %v", file.Ranges, err, want)
	}
}

func TestAddLeavesOtherFilesAlone(t *testing.T) {
	for want, content := range map[string]string{
		"is for group audit, not billing": strings.Replace(sample, "billing", "audit", 1),
		"another id for topic orders":     strings.Replace(sample, "AQAA", "BQAA", 1),
		"invalid JSON":                    "billing,orders,0,5\n",
	} {
		path := filepath.Join(t.TempDir(), "gap.json")
		if err := os.WriteFile(path, []byte(content), 0o600); err != nil {
			t.Fatal(err)
		}

		_, err := Add(path, File{Group: "billing", Ranges: Ranges{orders(1, 0, 5)}})
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %s", err, want)
		}
		if after, _ := os.ReadFile(path); string(after) != content {
			t.Errorf("the file was changed to %s", after)
		}
	}
}

func TestWidenGivesHandWrittenRangesTheTopicID(t *testing.T) {
	byHand := File{Group: "billing", Ranges: Ranges{{Topic: "orders", Start: 1, Stop: 5}}}
	file, err := byHand.Widen(File{Group: "billing", Ranges: Ranges{orders(0, 5, 9)}})
	if want := (Ranges{orders(0, 1, 9)}); err != nil || !slices.Equal(file.Ranges, want) {
		t.Errorf("got %v, %v; want %v", file.Ranges, err, want)
	}
}
