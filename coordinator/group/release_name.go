package group

import (
	"regexp"
	"strings"
)

// maxReleaseNameBytes limits the part of a client id that names a release.
const maxReleaseNameBytes = 120

// clientIDPart matches the parts of a client id. Where several alternatives match, the first one wins.
//
// An ambiguous part counts as varying: that merges two releases, and the undo of both only replays more.
var clientIDPart = regexp.MustCompile(strings.Join([]string{
	// A UUID, and an IP address.
	`[[:xdigit:]]{8}(?:-[[:xdigit:]]{4}){3}-[[:xdigit:]]{12}`,
	`\d{1,3}(?:\.\d{1,3}){3}`,
	// The end of a pod's name. In a Deployment, the hash of the pod template comes first.
	`(-` + podAlphabet + `{8,10}-|-)` + podAlphabet + `{5}(\b|_)`,
	// Versions: v2, 1.4.2, build-417, rc1.
	`(v?\d{1,4}(?:\.\d{1,4}){1,2}|v\d{1,4}|(?i:version|release|build|rc)[-_.]?\d+(?:\.\d+)*)(?:\b|_)`,
	// A word, whose digits decide.
	`([[:alnum:]]+)`,
}, "|"))

// podAlphabet has the characters from which Kubernetes generates names.
const podAlphabet = `[bcdfghjklmnpqrstvwxz2456789]`

var (
	commitHash  = regexp.MustCompile(`^(?:[0-9a-f]{7}|[0-9a-f]{40})$`)
	countedWord = regexp.MustCompile(`^([[:alpha:]]*[g-zG-Z][[:alpha:]]*)\d+$`)
)

// releaseOfClient returns a client id with a * for each part that differs between the instances of a release, such as a
// counter, a UUID or the end of a pod's name.
func releaseOfClient(id string) string {
	id = Sanitize(id[:min(len(id), 2*maxReleaseNameBytes)])
	name := clientIDPart.ReplaceAllStringFunc(id, func(part string) string {
		match := clientIDPart.FindStringSubmatch(part)
		beforePodSuffix, afterPodSuffix, version, word := match[1], match[2], match[3], match[4]
		switch {
		case version != "":
			return part
		case word != "":
			return releaseOfWord(word)
		}
		return beforePodSuffix + "*" + afterPodSuffix
	})
	return strings.ToValidUTF8(name[:min(len(name), maxReleaseNameBytes)], "")
}

func releaseOfWord(word string) string {
	isNumber := strings.Trim(word, "0123456789") == ""
	if !strings.ContainsAny(word, "0123456789") || (commitHash.MatchString(word) && !isNumber) {
		return word
	}
	if counted := countedWord.FindStringSubmatch(word); counted != nil {
		return counted[1] + "*"
	}
	return "*"
}
