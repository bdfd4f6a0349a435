package tuning

import (
	"errors"
	"fmt"
	"runtime"
)

// DescribeLimit returns what a backfill that is done does not promise.
func (o Options) DescribeLimit() string {
	switch {
	case o.TrustCommits:
		return "With --trust-commits, Done does not cover work that the application still holds after its last commit."
	case !o.WatchesCopy():
		return "With --final-wait 0s, Done does not cover work that the application still holds after its last commit."
	}
	return fmt.Sprintf("A copy is stopped only when it has committed everything, and has then been quiet for "+
		"--final-wait (%v).", o.FinalWait)
}

// CheckSystem returns an error if copies must be watched, and this operating system cannot show what they do.
func (o Options) CheckSystem() error {
	if !o.WatchesCopy() || runtime.GOOS == "linux" {
		return nil
	}
	return errors.New("only Linux shows whether a copy still works on records that it has committed. " +
		"Run the backfill on Linux, or add --trust-commits if the application commits only finished work")
}
