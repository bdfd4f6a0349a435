package store

import (
	"errors"
	"fmt"
	"time"

	badger "github.com/dgraph-io/badger/v4"
	"github.com/hashicorp/raft"
)

// LastLog returns the index and term of the newest entry in the raft log or the snapshot, or zeros if the store is
// empty.
func (s *Store) LastLog() (index, term uint64, err error) {
	s.mu.Lock()
	index, term = s.flushed.Index, s.flushed.Term
	s.mu.Unlock()
	last, err := s.raftLog.LastIndex()
	if err != nil || last <= index {
		return index, term, err
	}
	var entry raft.Log
	if err := s.raftLog.GetLog(last, &entry); err != nil {
		return 0, 0, err
	}
	return last, entry.Term, nil
}

// Membership returns the newest raft configuration, committed or not, and the index of its entry. The index is 0 if
// there is none.
func (s *Store) Membership() (c raft.Configuration, index uint64, err error) {
	s.mu.Lock()
	applied, encoded := s.flushed.Index, s.flushed.Configuration
	if index = s.flushed.ConfigurationIndex; index > 0 {
		c = raft.DecodeConfiguration(encoded)
	}
	s.mu.Unlock()
	first, last := s.raftLog.bounds()
	for i := max(first, applied+1); last > 0 && i <= last; i++ {
		var entry raft.Log
		if err := s.raftLog.GetLog(i, &entry); err != nil {
			return c, index, err
		}
		if entry.Type == raft.LogConfiguration {
			c, index = raft.DecodeConfiguration(entry.Data), i
		}
	}
	return c, index, nil
}

// LastWriteTime returns the time at which the newest record was written, or the zero time if there are no records. It
// is exact while the entry is in the raft log; after that it is the timestamp stored with the flushed record.
func (s *Store) LastWriteTime() (time.Time, error) {
	first, last := s.raftLog.bounds()
	for i := last; i > 0 && i >= first; i-- {
		var entry raft.Log
		if err := s.raftLog.GetLog(i, &entry); err != nil {
			return time.Time{}, err
		}
		if entry.Type == raft.LogCommand && !entry.AppendedAt.IsZero() {
			return entry.AppendedAt, nil
		}
	}
	var newest time.Time
	err := s.readOutsideRestore(func(txn *badger.Txn) error {
		return s.eachKey(txn, []byte{rangeLatest, shard}, func(item *badger.Item) {
			_ = item.Value(func(v []byte) error {
				if st, _, err := decodeLatest(item.Key(), v); err == nil && st.Time.After(newest) {
					newest = st.Time
				}
				return nil
			})
		})
	})
	return newest, err
}

// recoveryTermGap is added to the term by ForceMembership. It exceeds any plausible number of elections that this node
// has missed, so that every node of the old cluster sees the new terms as newer.
const recoveryTermGap = 1_000_000

// ForceMembership makes c the newest raft configuration without the consent of the old one. It appends a configuration
// entry in a new term, so once raft starts, the servers in c alone commit the whole log. It also stores the given local
// keys; a nil value deletes a key. Raft must not be running.
//
// It is equivalent to raft.RecoverCluster, but uses one transaction instead of four writes.
func (s *Store) ForceMembership(c raft.Configuration, local map[string][]byte) (index, term uint64, err error) {
	if fresh, err := s.Fresh(); err != nil || fresh {
		return 0, 0, errors.Join(err, errors.New("the data directory has no raft state to recover"))
	}
	last, lastTerm, err := s.LastLog()
	if err != nil {
		return 0, 0, err
	}
	current, err := s.stable.GetUint64(keyCurrentTerm)
	if err != nil {
		return 0, 0, err
	}
	index, term = last+1, max(current, lastTerm)+recoveryTermGap
	entry := &raft.Log{Index: index, Term: term, Type: raft.LogConfiguration, Data: raft.EncodeConfiguration(c),
		AppendedAt: time.Now()}
	err = s.raftLog.store([]*raft.Log{entry}, func(txn *badger.Txn) error {
		return errors.Join(putLocal(txn, local), txn.Set(stableKey(keyCurrentTerm), encodeUint64(term)))
	})
	if err != nil {
		return 0, 0, fmt.Errorf("force raft configuration: %w", err)
	}
	return index, term, nil
}

func (l *RaftLog) bounds() (first, last uint64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.first, l.last
}
