package rangefile

import (
	"bytes"
	"fmt"
	"regexp"
)

// PrintedPrefix starts a line of output that has a whole range file.
const PrintedPrefix = "range file: "

// printedFile matches what Encode returns, on lines of its own, or the copy on one line that is printed before the seek.
var printedFile = regexp.MustCompile(`(?m)^\{\r?$(?s:.*?)^\}\r?$|^` + PrintedPrefix + `\{.*\}\r?$`)

// parsePrinted reads the output of 'groups seek --save' in a container, which includes the file. The output of several runs
// yields the offsets of all. Content that starts like a range file, or includes none, is left to Parse.
func parsePrinted(name string, content []byte) (file File, err error) {
	copies := printedFile.FindAll(content, -1)
	if len(copies) == 0 || content[0] == '{' {
		return Parse(name, content)
	}

	for i, printed := range copies {
		more, err := Parse(fmt.Sprintf("%s, range file %d", name, i+1), bytes.TrimPrefix(printed, []byte(PrintedPrefix)))
		if err != nil {
			return File{}, err
		}
		if i == 0 {
			file = more
		}
		if file, err = file.Widen(more); err != nil {
			return File{}, fmt.Errorf("%s has a first range file that does not match the next: %w", name, err)
		}
	}
	return file, nil
}
