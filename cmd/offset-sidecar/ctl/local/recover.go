package local

import (
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/subcommand"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
	"github.com/offset-sidecar/offset-sidecar/replicate"
)

// SurvivorStatus describes a data directory in the output of 'recover'.
type SurvivorStatus struct {
	DataDir      string     `json:"data_dir"`      // the data directory
	NodeID       string     `json:"node_id"`       // the id of its sidecar
	ClusterID    string     `json:"cluster_id"`    // the id of its cluster
	Recovered    uint64     `json:"recovered"`     // number of earlier recoveries
	LastTerm     uint64     `json:"last_term"`     // the raft term of its last entry
	LastIndex    uint64     `json:"last_index"`    // the index of that entry
	MissingSince *time.Time `json:"missing_since"` // later commits may be lost; null if there are no commits
	Voters       []string   `json:"voters"`        // the ids of the voters that it knows
	Others       []string   `json:"others"`        // the ids of the standbys
}

func survivorStatus(s replicate.Survivor) SurvivorStatus {
	status := SurvivorStatus{
		DataDir:   s.Dir,
		NodeID:    s.NodeID,
		ClusterID: s.ClusterID,
		Recovered: s.Epoch,
		LastTerm:  s.LastTerm,
		LastIndex: s.LastIndex,
		Voters:    []string{},
		Others:    []string{},
	}
	if !s.Newest.IsZero() {
		status.MissingSince = &s.Newest
	}
	for _, server := range s.Servers {
		if server.Voter {
			status.Voters = append(status.Voters, server.ID)
		} else {
			status.Others = append(status.Others, server.ID)
		}
	}
	return status
}

// Recover implements 'recover', which turns one survivor's data directory into a cluster of one after the other voters
// are permanently lost. It prints what may be lost before it changes anything.
func Recover(c *subcommand.Invocation) error { return subcommand.WithResult(recoverSurvivor)(c) }

// recoverResult is the JSON output of 'recover'. It lacks the status if the data directory cannot be read.
type recoverResult struct {
	subcommand.Outcome
	*SurvivorStatus
}

func recoverSurvivor(c *subcommand.Invocation, result *recoverResult) error {
	config, err := c.Config("run")
	if err != nil {
		return err
	}
	execute := c.Bool("execute")
	show := func(s replicate.Survivor) error {
		result.SurvivorStatus = new(survivorStatus(s))
		return writeSurvivor(c.Stdout, result.SurvivorStatus, execute, time.Now())
	}
	if !execute {
		found, err := replicate.Inspect(config.DataDir)
		if err != nil {
			return fmt.Errorf("--data-dir: %w", err)
		}
		return show(found)
	}
	c.CaptureSignals() // a signal must not stop the recovery halfway
	if err := replicate.Recover(config.DataDir, show); err != nil {
		return fmt.Errorf("--data-dir: %w", err)
	}
	phrase.Fprintf(c.Stdout,
		"Done. Start this sidecar, then start the others with empty data directories so that they join it.\n")
	return nil
}

func writeSurvivor(w io.Writer, s *SurvivorStatus, execute bool, now time.Time) error {
	missing := "unknown: this data directory contains no commits"
	if s.MissingSince != nil {
		missing = fmt.Sprintf("commits acknowledged after %s (%v ago); consumers will reprocess those records",
			s.MissingSince.Format(time.RFC3339), now.Sub(*s.MissingSince).Round(time.Second))
	}
	voters := make([]string, 0, len(s.Voters))
	for _, id := range s.Voters {
		if id == s.NodeID {
			id += " (this one)"
		}
		voters = append(voters, id)
	}
	id := s.ClusterID
	if s.Recovered > 0 {
		id = strings.TrimSpace(fmt.Sprintf("%s (previous recoveries: %d)", id, s.Recovered))
	}
	if _, err := phrase.Fprintf(w, `data dir     %s
node         %s
cluster      %s
last entry   term %d, index %d
voters       %s
may be lost  %s

`, s.DataDir, s.NodeID, id, s.LastTerm, s.LastIndex, strings.Join(voters, ", "), missing); err != nil {
		return err
	}
	if execute {
		return nil
	}
	_, err := phrase.Fprintf(w, `Nothing was changed.

If a majority of the voters can be restarted with their data, restart them instead: that loses nothing.
Otherwise:
  1. Run this command on every remaining data directory.
  2. Choose the directory with the highest term, and among those the highest index.
  3. Run this command on it with --execute. It becomes a single-node cluster with the data that it has.
  4. Start that sidecar, then start the others with empty data directories.
`)
	return err
}
