package offsetfile

import (
	"cmp"
	"encoding/json/jsontext"
	"encoding/json/v2"
	"errors"
	"fmt"
	"io"
	"strings"
)

// exampleJSON shows the JSON format in error messages.
const exampleJSON = `{"group":"g","topic":"t","partition":0,"offset":12}`

// readJSON parses an array of positions.
func readJSON(text string, errs *parseErrors) (all []Position) {
	line, counted := 1, 0
	locate := func(offset int) string {
		line += strings.Count(text[counted:offset], "\n")
		counted = offset
		return errs.location(line)
	}

	in := jsontext.NewDecoder(strings.NewReader(text))
	if start, err := in.ReadToken(); err != nil || start.Kind() != '[' {
		errs.add(locate(int(in.InputOffset())), "expected a JSON array such as [%s]", exampleJSON)
		return nil
	}
	for in.PeekKind() != ']' {
		row := struct {
			Group *string `json:"group"` // a pointer, because "" is a valid group
			Position
		}{Position: Position{Partition: -1, Offset: -1}}
		err := json.UnmarshalDecode(in, &row, json.RejectUnknownMembers(true), json.MatchCaseInsensitiveNames(true))
		row.FileLine = locate(int(in.InputOffset()))
		switch {
		case err != nil:
			errs.add(row.FileLine, "%s", explainJSON(err))
			return all
		case row.Group == nil:
			errs.add(row.FileLine, "missing group")
		default:
			row.Position.Group = *row.Group
			all = append(all, row.Position)
		}
	}

	_, _ = in.ReadToken() // PeekKind has seen the bracket
	if rest := strings.TrimLeft(text[in.InputOffset():], " \t\r\n"); rest != "" {
		errs.add(locate(len(text)-len(rest)), "unexpected text after the JSON array; import one array at a time")
	}
	return all
}

// explainJSON describes the error from decoding one entry, without Go's types.
func explainJSON(err error) string {
	if errors.Is(err, io.ErrUnexpectedEOF) {
		return "the JSON array is not closed"
	}
	if syntax, ok := errors.AsType[*jsontext.SyntacticError](err); ok {
		if errors.Is(err, jsontext.ErrDuplicateName) {
			return fmt.Sprintf("%q appears twice; remove one", syntax.JSONPointer.LastToken())
		}
		return fmt.Sprintf("invalid JSON: %v", syntax.Err)
	}

	field := ""
	if semantic, ok := errors.AsType[*json.SemanticError](err); ok && semantic.JSONPointer.Parent() != "" {
		field = semantic.JSONPointer.LastToken()
	}
	if errors.Is(err, json.ErrUnknownName) {
		return fmt.Sprintf("unknown field %q: expected an entry such as %s", field, exampleJSON)
	}
	return fmt.Sprintf("invalid %s: expected an entry such as %s", cmp.Or(field, "entry"), exampleJSON)
}
