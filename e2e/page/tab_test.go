//go:build e2e

package page_test

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
	"github.com/offset-sidecar/offset-sidecar/e2e/rig"
)

func TestMain(m *testing.M) { rig.Main(m) }

// node returns the command that runs a browser script.
func node(ctx context.Context, t *testing.T, script string, args ...string) *exec.Cmd {
	t.Helper()
	cache, err := lab.Install("browser")
	rig.Check(t, err)

	cmd := exec.CommandContext(ctx, "node", append([]string{script}, args...)...)
	cmd.Env = append(os.Environ(), "NODE_PATH="+filepath.Join(cache, "page/node_modules"), "PAGE_GROUP="+longest)
	cmd.Stderr = os.Stderr
	return cmd
}

// tab is a page in Chromium. Its selectors are Playwright's.
type tab struct {
	t         *testing.T
	requests  *json.Encoder
	responses *json.Decoder
}

// openTab opens a URL. The test fails if the page has had a script error by its end.
func openTab(t *testing.T, address string) *tab {
	t.Helper()
	cmd := node(context.Background(), t, "tab.js")
	stdin, err := cmd.StdinPipe()
	rig.Check(t, err)
	stdout, err := cmd.StdoutPipe()
	rig.Check(t, err)
	var stderr bytes.Buffer
	cmd.Stderr = &stderr
	rig.Check(t, cmd.Start())
	t.Cleanup(func() {
		stdin.Close()
		if err := cmd.Wait(); err != nil {
			t.Errorf("the browser failed: %v\n%s", err, &stderr)
		}
	})

	b := &tab{t: t, requests: json.NewEncoder(stdin), responses: json.NewDecoder(stdout)}
	b.visit(address)
	return b
}

// call calls a method of a locator, or of the page if selector is empty, and decodes what it returns into result.
func (b *tab) call(result any, selector, method string, args ...any) {
	b.t.Helper()
	rig.Check(b.t, b.requests.Encode(map[string]any{"selector": selector, "method": method, "args": args}))
	response := struct {
		Result any
		Error  string
	}{Result: result}
	rig.Check(b.t, b.responses.Decode(&response))
	if response.Error != "" {
		b.t.Fatal(response.Error)
	}
}

func (b *tab) do(selector, method string, args ...any) {
	b.t.Helper()
	b.call(nil, selector, method, args...)
}

func (b *tab) visit(address string) {
	b.t.Helper()
	b.do("", "goto", address)
}

// groupURL returns the address of a group's page.
func groupURL(dashboard, group string) string { return dashboard + "/#group=" + url.PathEscape(group) }

// expect waits until each text is part of a visible element that matches selector.
func (b *tab) expect(selector string, texts ...string) {
	b.t.Helper()
	for _, text := range texts {
		b.do(fmt.Sprintf("%s:has-text(%q):visible >> nth=0", selector, text), "waitFor")
	}
}

// expectNo waits until no visible element matches selector.
func (b *tab) expectNo(selector string) {
	b.t.Helper()
	b.do(selector+":visible >> nth=0", "waitFor", map[string]string{"state": "detached"})
}

// texts returns the text of each element that matches selector, without waiting.
func (b *tab) texts(selector string) (all []string) {
	b.t.Helper()
	b.call(&all, selector, "allTextContents")
	return all
}

// copyCommand clicks the Copy button of the last command within selector, and returns the clipboard's text.
func (b *tab) copyCommand(selector string) (line string) {
	b.t.Helper()
	b.do(selector+" .command button >> nth=-1", "click")
	b.call(&line, "", "evaluate", "navigator.clipboard.readText()")
	return line
}

// picture saves a screenshot if PAGE_PICTURES names a folder.
func (b *tab) picture(name string) {
	b.t.Helper()
	if folder := os.Getenv("PAGE_PICTURES"); folder != "" {
		b.do("", "screenshot", map[string]any{"path": filepath.Join(folder, name+".png"), "fullPage": true})
	}
}
