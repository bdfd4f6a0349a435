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
func parsePrinted(name string, content []byte) (File, error) {
	printed := printedFile.FindAll(content, -1)
	if len(printed) == 0 || content[0] == '{' {
		return Parse(name, content)
	}

	var copies []File
	isPreviousEarly := false
	for i, text := range printed {
		text, isEarly := bytes.CutPrefix(text, []byte(PrintedPrefix))
		file, err := Parse(fmt.Sprintf("%s, range file %d", name, i+1), text)
		if err != nil {
			return File{}, err
		}

		// The copy at the end of a run lacks what was committed during its seek. The note has the file's time of creation.
		if isPreviousEarly && !isEarly && file.Note != "" && file.Note == copies[len(copies)-1].Note {
			copies = copies[:len(copies)-1]
		}
		copies = append(copies, file)
		isPreviousEarly = isEarly
	}
	return unite(name, copies)
}

func unite(name string, copies []File) (file File, err error) {
	file = copies[0]
	for _, more := range copies[1:] {
		file, err = file.Widen(more)
		if err != nil {
			return File{}, fmt.Errorf("%s has a first range file that does not match the next: %w", name, err)
		}
	}
	return file, nil
}
