package settings

import (
	"errors"
	"fmt"
	"regexp"
	"strings"

	"github.com/offset-sidecar/offset-sidecar/internal/input"
	"go.yaml.in/yaml/v3"
)

// parseKeys parses a settings file.
func parseKeys(text string) (keys map[string]yaml.Node, err error) {
	if err := input.CheckText(text); err != nil {
		return nil, err
	}

	var document yaml.Node
	err = yaml.Unmarshal([]byte(text), &document)
	if err := CheckPasted(text, []*yaml.Node{&document}, err); err != nil {
		return nil, err
	}
	if err == nil {
		err = document.Decode(&keys)
	}
	if err != nil {
		return nil, errors.New(redactYAMLError(err))
	}
	return keys, nil
}

// oddSpace matches what looks like a space, or like nothing, but is a letter to YAML.
const oddSpace = `[\x{a0}\x{2000}-\x{200b}\x{202f}\x{2060}\x{3000}]`

// pasted matches a Markdown code fence, or an odd space where YAML needs a real one.
var pasted = regexp.MustCompile("(?m)^ *(```|~~~)|(^[ -]*|:| )" + oddSpace + "|" + oddSpace + "\r?$")

// CheckPasted returns an error for YAML that was damaged when it was copied from a web page. The parser would blame
// another cause, or read other keys and values. documents and parseErr are the parser's result for text.
func CheckPasted(text string, documents []*yaml.Node, parseErr error) error {
	if at := pasted.FindStringIndex(text); at != nil && parseErr != nil {
		return pastedError(1+strings.Count(text[:at[0]], "\n"), text[at[0]:at[1]])
	}
	for _, node := range documents {
		if isUnquoted := node.Style == 0; isUnquoted && pasted.MatchString(node.Value) {
			return pastedError(node.Line, pasted.FindString(node.Value))
		}
		if err := CheckPasted("", node.Content, nil); err != nil {
			return err
		}
	}
	return nil
}

func pastedError(line int, found string) error {
	if strings.ContainsAny(found, "`~") {
		return fmt.Errorf("line %d: a Markdown code fence is not YAML; remove the fence lines and any text outside them", line)
	}
	return fmt.Errorf("line %d: a no-break space or a similar character (%+q) is not whitespace in YAML; "+
		"replace it with an ordinary space, or quote the value if it belongs there", line, strings.Trim(found, " -:\r"))
}

// yaml11Scalar matches what YAML 1.1 parsers, such as kubectl's, may not read as a string, but the encoder leaves
// unquoted in a yaml.Node: booleans, the value and merge keys, base 60 numbers and timestamps.
var yaml11Scalar = regexp.MustCompile(
	`(?i)^(y|n|yes|no|on|off|=|<<|[-+]?\d[\d_]*(:[0-5]?\d)+(\.[\d_]*)?|\d{4}-\d\d?-\d\d?[t ].*)$`)

// UseBlockStyle makes a node that was parsed from JSON print as block-style YAML, with quotes only where needed.
func UseBlockStyle(node *yaml.Node) {
	if !yaml11Scalar.MatchString(node.Value) {
		node.Style = 0
	}
	for _, child := range node.Content {
		UseBlockStyle(child)
	}
}
