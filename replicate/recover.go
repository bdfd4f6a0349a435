package replicate

import (
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"time"

	"github.com/google/uuid"
	"github.com/hashicorp/raft"
	"github.com/offset-sidecar/offset-sidecar/replicate/store"
)

// clusterIDKey is the local key that says which cluster a store belongs to.
const clusterIDKey = "cluster-id"

// SurvivorServer is one server of a survivor's newest configuration.
type SurvivorServer struct {
	ID    string
	Voter bool
}

// Survivor is what a data directory has kept of its cluster. Of several, the one with the highest LastTerm, then the highest
// LastIndex, has everything that a majority it belonged to ever acknowledged.
type Survivor struct {
	Dir string
	// NodeID is this replica's; ClusterID is its cluster's, "" if it was never told.
	NodeID, ClusterID string
	Epoch             uint64 // how often the cluster was recovered before
	// LastTerm and LastIndex are those of the newest entry here, acknowledged or not. Applied is how far the compacted log
	// had got; the rest is replayed.
	LastTerm, LastIndex, Applied uint64
	// Newest is when the newest record was written, by its leader's clock: commits acknowledged later are not here.
	// Zero: there is no record.
	Newest time.Time
	// Appended is the same for the newest entry of any kind; zero where only a snapshot is left.
	Appended time.Time
	// Servers is the newest configuration, ConfigurationIndex its entry's.
	Servers            []SurvivorServer
	ConfigurationIndex uint64
}

// Inspect reports what a data directory holds. No sidecar may be using it, and it is not changed.
func Inspect(dir string) (Survivor, error) {
	var found Survivor
	err := withOfflineStore(dir, func(s *store.Store) (err error) {
		found, err = inspectStore(dir, s)
		return err
	})
	return found, err
}

// Recover makes a data directory a cluster of one voter, atomically. First it calls agree with what will survive, under the
// directory's lock; if that returns an error, it returns it and does nothing. At its next start the sidecar leads alone,
// commits everything in its log, and other sidecars can join. Its cluster has another id (nextCluster): the old members,
// which may hold what is lost here, must be ignored, and must start empty.
func Recover(dir string, agree func(Survivor) error) error {
	return withOfflineStore(dir, func(s *store.Store) error {
		found, err := inspectStore(dir, s)
		if err != nil {
			return err
		}
		if found.LastIndex == 0 {
			return fmt.Errorf("recovering data directory %s: it holds no cluster's state: choose another survivor", dir)
		}
		if err := agree(found); err != nil {
			return err
		}
		id := raft.ServerID(found.NodeID)
		alone := raft.Configuration{Servers: []raft.Server{{Suffrage: raft.Voter, ID: id, Address: raft.ServerAddress(id)}}}
		lost, err := uuid.Parse(found.ClusterID)
		if err != nil { // it was never told
			lost = uuid.New()
		}
		if _, _, err := s.ForceMembership(alone, map[string][]byte{clusterIDKey: []byte(nextClusterID(lost).String()), removedKey: nil}); err != nil {
			return fmt.Errorf("recovering data directory %s: %w", dir, err)
		}
		return nil
	})
}

// withOfflineStore opens the store of an existing directory, without raft.
func withOfflineStore(dir string, use func(*store.Store) error) error {
	if _, err := os.Stat(filepath.Join(dir, store.FormatName)); errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("%s is not a data directory: it has no file %s", dir, store.FormatName)
	} else if err != nil {
		return fmt.Errorf("data directory %s cannot be read: %w", dir, err)
	}
	s, err := store.Open(store.Options{Dir: dir, Fsync: true, Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		return err
	}
	return errors.Join(use(s), s.Close())
}

func inspectStore(dir string, s *store.Store) (Survivor, error) {
	found := Survivor{Dir: dir, NodeID: s.ID(), Applied: s.State().Index}
	id, err := s.Local().Get(clusterIDKey)
	if err != nil {
		return found, err
	}
	found.ClusterID = string(id)
	if id, err := uuid.ParseBytes(id); err == nil {
		found.Epoch = uint64(recoveryCount(id))
	}
	if found.LastIndex, found.LastTerm, err = s.LastLog(); err != nil {
		return found, err
	}
	var last raft.Log
	if found.LastIndex > 0 && s.RaftLog().GetLog(found.LastIndex, &last) == nil {
		found.Appended = last.AppendedAt
	}
	if found.Newest, err = s.Newest(); err != nil {
		return found, err
	}
	c, index, err := s.Membership()
	if err != nil {
		return found, err
	}
	found.ConfigurationIndex = index
	for _, server := range c.Servers {
		found.Servers = append(found.Servers, SurvivorServer{ID: string(server.ID), Voter: server.Suffrage == raft.Voter})
	}
	return found, nil
}
