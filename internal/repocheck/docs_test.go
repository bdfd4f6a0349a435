//go:build !race

package repocheck

import (
	"fmt"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

var (
	fencedCode   = regexp.MustCompile("(?ms)^ *```.*?^ *```")
	inlineCode   = regexp.MustCompile("`[^`\n]*`")
	heading      = regexp.MustCompile(`(?m)^#{1,6} +(.+)$`)
	markdownLink = regexp.MustCompile(`\]\(([^)\s]+)[^)]*\)|(?m)^\[[^\]]+\]: +(\S+)|\b(?:src|href)="([^"]+)"`)
	linkedText   = regexp.MustCompile(`\[([^\]]*)\]\([^)]*\)`)
	notInAnchor  = regexp.MustCompile(`[^\pL\pN_ -]`)

	// docsPath matches a page of the manual that is named from the repository root, with or without an anchor.
	docsPath = regexp.MustCompile(`\bdocs/[\w/-]+\.md(?:#[\w-]+)?`)
)

func TestMarkdownLinksResolve(t *testing.T) {
	links := 0
	for name, text := range textFiles(t) {
		if path.Ext(name) != ".md" {
			continue
		}
		prose := inlineCode.ReplaceAllString(fencedCode.ReplaceAllString(text, ""), "")
		for _, match := range markdownLink.FindAllStringSubmatch(prose, -1) {
			link := strings.Join(match[1:], "")
			if strings.Contains(link, ":") { // an absolute URL
				continue
			}
			links++
			target := path.Join(path.Dir(name), link)
			if strings.HasPrefix(link, "#") {
				target = name + link
			}
			if err := resolve(target); err != nil {
				t.Errorf("%s: link %s: %v", name, link, err)
			}
		}
	}
	if links < 50 {
		t.Errorf("found only %d links", links)
	}
}

// Comments, messages, examples and the dashboard name pages by their path.
func TestDocsPathsInSourceResolve(t *testing.T) {
	paths := 0
	for name, text := range textFiles(t) {
		for _, target := range docsPath.FindAllString(text, -1) {
			paths++
			if err := resolve(target); err != nil {
				t.Errorf("%s: %s: %v", name, target, err)
			}
		}
	}
	if paths < 10 {
		t.Errorf("found only %d paths", paths)
	}
}

func TestAnchorsFollowGitHubRules(t *testing.T) {
	page := "# The `dev` command\n```sh\n# a comment\n```\n## KIP-848 (new), [or](x.md) A_B?\n## Limits\n### Limits\n"
	want := []string{"the-dev-command", "kip-848-new-or-a_b", "limits", "limits-1"}
	if got := anchors(page); !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

// resolve returns an error unless target, a path from the repository root with an optional anchor, exists.
func resolve(target string) error {
	file, anchor, hasAnchor := strings.Cut(target, "#")
	if !hasAnchor {
		_, err := os.Stat(file)
		return err
	}
	text, err := os.ReadFile(file)
	if err != nil {
		return err
	}
	if !slices.Contains(anchors(string(text)), anchor) {
		return fmt.Errorf("%s has no heading with the anchor %q", file, anchor)
	}
	return nil
}

// anchors returns the anchors that GitHub generates for the headings of a Markdown page.
func anchors(page string) (all []string) {
	seen := map[string]int{}
	for _, match := range heading.FindAllStringSubmatch(fencedCode.ReplaceAllString(page, ""), -1) {
		title := strings.ToLower(strings.TrimSpace(linkedText.ReplaceAllString(match[1], "$1")))
		anchor := strings.ReplaceAll(notInAnchor.ReplaceAllString(title, ""), " ", "-")
		if seen[anchor]++; seen[anchor] > 1 {
			anchor = fmt.Sprintf("%s-%d", anchor, seen[anchor]-1)
		}
		all = append(all, anchor)
	}
	return all
}

// textFiles returns the contents of the files that can refer to the manual, by their path from the repository root.
func textFiles(t *testing.T) map[string]string {
	t.Helper()

	// The test cache has not seen the Chdir of TestMain. Without this one, it would miss changes to the files.
	if err := os.Chdir("."); err != nil {
		t.Fatal(err)
	}

	extensions := []string{".md", ".go", ".yaml", ".json", ".js", ".html", ".allow"}
	notOurs := []string{"node_modules", "target", "bin"}
	files := map[string]string{}
	err := filepath.WalkDir(".", func(name string, d fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case d.IsDir() && name != "." && (d.Name()[0] == '.' || slices.Contains(notOurs, d.Name())):
			return filepath.SkipDir
		case d.IsDir() || !slices.Contains(extensions, filepath.Ext(name)):
			return nil
		}
		text, err := os.ReadFile(name)
		files[filepath.ToSlash(name)] = string(text)
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return files
}
