package group

import (
	"fmt"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"
)

func TestJumpIsTheOnlyChangeWhileAGroupIsEmpty(t *testing.T) {
	members := func(all ...kmsg.GroupMetadataValueMember) []byte {
		return (&kmsg.GroupMetadataValue{Version: groupVersion, Members: all}).AppendTo(nil)
	}
	values := map[string][]byte{
		"members":     members(kmsg.GroupMetadataValueMember{}),
		"placeholder": members(kmsg.GroupMetadataValueMember{InstanceID: new(PlaceholderPrefix + "a")}),
		"empty":       members(),
		"tombstone":   nil,
	}
	for log, want := range map[string]string{
		"members 41 empty 158 members 160":   "158",
		"members 41 empty 41 158 158":        "158",
		"members gap 41 empty 7 members gap": "7",
		"members 41 158 empty":               "",
		"members 41 empty 100 158 members":   "",
		"members 41 empty gap 158 members":   "",
		"members 41 empty 158 gap members":   "",
		"members 41 empty 158 placeholder":   "",
		"placeholder 41 empty 158 members":   "",
		"members 41 empty tombstone 158":     "",
		"members empty 158":                  "",
		"empty 41 158":                       "",
	} {
		jumps := NewJumps("g")
		var commits []Commit
		for position, word := range strings.Fields(log) {
			if value, isGroupRecord := values[word]; isGroupRecord {
				jumps.AddRecord(int64(position), Record{Key: groupKey(keyGroup, "g"), Value: value})
			} else if offset, err := strconv.ParseInt(word, 10, 64); err == nil {
				c := Commit{Topic: "t", Offset: offset, At: time.Unix(int64(position), 0)}
				jumps.AddRecord(int64(position), Record{})
				jumps.AddCommit(&c)
				commits = append(commits, c)
			}
		}

		jumps.Mark(commits)
		got := ""
		for _, c := range commits {
			if c.WithoutMembers {
				got += fmt.Sprint(c.Offset)
			}
		}
		if got != want {
			t.Errorf("%s: marked %q, want %q", log, got, want)
		}
	}
}
