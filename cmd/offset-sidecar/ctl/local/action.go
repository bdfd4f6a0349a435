package local

import (
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/remote"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/subcommand"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
)

// actionResult is the JSON output of the subcommands that make the local sidecar do something at once.
type actionResult struct {
	subcommand.Outcome
	Message string `json:"message"` // The sidecar's response.
}

// act posts to a route of the admin API, unless the command line has an error, and prints the result.
func act(c *subcommand.Invocation, route string, usageErr error) error {
	var result actionResult
	return c.Report(&result, false, func() (err error) {
		if usageErr != nil {
			return usageErr
		}
		result.Message, err = remote.Post(c, route)
		if err == nil {
			phrase.Fprintf(c.Stdout, "%s\n", result.Message)
		}
		return err
	})
}
