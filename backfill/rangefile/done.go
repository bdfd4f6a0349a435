package rangefile

import (
	"errors"
	"fmt"
	"io/fs"
	"strings"
)

// DoneNote starts the note of a list of finished ranges, which has the format of a range file. Taking any other range
// file for such a list would skip its records.
const DoneNote = "Finished by 'offset-sidecar backfill'. Delete this file to process these ranges again. Source: "

// DonePath returns the usual place of a range file's list of finished ranges.
func DonePath(path string) string { return path + ".done" }

// ReadDone returns what the list at path has finished of a range file. The list need not exist.
//
// A range file keeps its note when it is widened or edited. With another note it is a new request, for example after a
// second fix to the application, so nothing of it is finished.
func ReadDone(path string, source File) (Ranges, error) {
	list, err := Read(path)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return nil, nil
	case err != nil:
		return nil, fmt.Errorf("cannot read the finished ranges; delete their file to start from the beginning: %w", err)
	case !strings.HasPrefix(list.Note, DoneNote):
		return nil, fmt.Errorf("%s is not a list of finished ranges; choose another path with --done-file", path)
	case list.Group != source.Group || list.Note != DoneNote+source.Note:
		return nil, nil
	}
	return list.Ranges, nil
}
