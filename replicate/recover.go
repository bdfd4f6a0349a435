package replicate

import (
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"time"
	"uuid"

	"github.com/hashicorp/raft"
	"github.com/offset-sidecar/offset-sidecar/replicate/store"
)

// clusterIDKey is the local key that holds the ID of the store's cluster.
const clusterIDKey = "cluster-id"

// SurvivorServer is a server in a survivor's latest configuration.
type SurvivorServer struct {
	ID    string
	Voter bool
}

// Survivor describes the cluster state left in a data directory. Among several survivors, the one with the highest
// LastTerm, then the highest LastIndex, has every entry acknowledged by a quorum that it was part of.
type Survivor struct {
	Dir string
	// NodeID and ClusterID identify the replica. ClusterID is "" if the replica never learned it.
	NodeID, ClusterID string
	Epoch             uint64 // number of earlier recoveries of the cluster
	// LastTerm and LastIndex identify the last entry, committed or not.
	LastTerm, LastIndex uint64
	// Newest is when the newest record was written, by the leader's clock, or zero if there are no records. Commits
	// acknowledged after that time are missing.
	Newest time.Time
	// Appended is the same for the newest entry of any kind. It is zero if only a snapshot remains.
	Appended time.Time
	// Servers is the latest configuration.
	Servers []SurvivorServer
}

// Inspect describes a data directory without changing it. The directory must not be in use.
func Inspect(dir string) (Survivor, error) {
	var found Survivor
	if err := checkIsDataDir(dir); err != nil {
		return found, err
	}
	err := store.Inspect(dir, func(s *store.Store) (err error) {
		found, err = inspectStore(dir, s)
		return err
	})
	return found, err
}

// Recover atomically turns a data directory into a single-voter cluster. It first calls agree while holding the
// directory lock. If agree returns an error, Recover returns it and changes nothing.
//
// On its next start the sidecar becomes leader, commits its whole log, and accepts new members. The cluster gets a new
// ID (see nextClusterID), because old members may hold entries that were lost here: they are rejected until they start
// empty.
//
// Only the user who owns the data may recover it.
func Recover(dir string, agree func(Survivor) error) error {
	if err := store.CheckOwner(dir); err != nil {
		return err
	}
	return RecoverWithNote(dir, nil, nil, agree)
}

// The local keys that describe the store's last recovery.
const (
	RecoveryNoteKey    = "recovery"
	RecoveryDetailsKey = "recovery-details"
)

// RecoverWithNote is like Recover, and stores a note and its details in the same transaction.
func RecoverWithNote(dir string, note, details []byte, agree func(Survivor) error) error {
	return withOfflineStore(dir, func(s *store.Store) error {
		found, err := inspectStore(dir, s)
		if err != nil {
			return err
		}
		if found.LastIndex == 0 {
			return fmt.Errorf("data directory %s has no cluster state to recover; choose another sidecar's directory",
				dir)
		}
		if err := agree(found); err != nil {
			return err
		}
		id := raft.ServerID(found.NodeID)

		lost, err := uuid.Parse(found.ClusterID)
		if err != nil { // the replica never learned the cluster ID
			lost = uuid.NewV4()
		}
		local := map[string][]byte{
			clusterIDKey:       []byte(nextClusterID(lost).String()),
			removedKey:         nil,
			RecoveryNoteKey:    note,
			RecoveryDetailsKey: details,
		}
		if _, _, err := s.ForceMembership(singleVoter(id), local); err != nil {
			return fmt.Errorf("recover data directory %s: %w", dir, err)
		}
		return nil
	})
}

func checkIsDataDir(dir string) error {
	_, err := os.Stat(filepath.Join(dir, store.FormatName))
	if errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("%s is not a data directory: file %s is missing", dir, store.FormatName)
	}
	if err != nil {
		return fmt.Errorf("data directory %s cannot be read: %w", dir, err)
	}
	return nil
}

// withOfflineStore opens the store in an existing data directory, without starting raft, and calls use.
func withOfflineStore(dir string, use func(*store.Store) error) error {
	if err := checkIsDataDir(dir); err != nil {
		return err
	}
	s, err := store.Open(store.Options{Dir: dir, Fsync: true, Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		return err
	}
	return errors.Join(use(s), s.Close())
}

func inspectStore(dir string, s *store.Store) (Survivor, error) {
	found := Survivor{Dir: dir, NodeID: s.ID()}
	id, err := s.Local().Get(clusterIDKey)
	if err != nil {
		return found, err
	}
	found.ClusterID = string(id)
	if id, err := uuid.Parse(string(id)); err == nil {
		found.Epoch = uint64(recoveryCount(id))
	}
	if found.LastIndex, found.LastTerm, err = s.LastLog(); err != nil {
		return found, err
	}
	var last raft.Log
	if found.LastIndex > 0 && s.RaftLog().GetLog(found.LastIndex, &last) == nil {
		found.Appended = last.AppendedAt
	}
	if found.Newest, err = s.LastWriteTime(); err != nil {
		return found, err
	}
	c, _, err := s.Membership()
	if err != nil {
		return found, err
	}
	for _, server := range c.Servers {
		isVoter := server.Suffrage == raft.Voter
		found.Servers = append(found.Servers, SurvivorServer{ID: string(server.ID), Voter: isVoter})
	}
	return found, nil
}
