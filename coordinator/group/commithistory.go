package group

import (
	"bytes"
	"time"
)

// Commit is a committed offset, past or present.
// TopicID distinguishes it from the commits in a recreated topic of the same name.
type Commit struct {
	Topic     string    `json:"topic"`
	TopicID   []byte    `json:"topic_id,omitempty"` // the topic's id at commit time, if known
	Partition int32     `json:"partition"`
	Offset    int64     `json:"offset"` // the committed offset; -1 if it was deleted
	At        time.Time `json:"at"`     // when it was committed
	Metadata  string    `json:"metadata,omitempty"`

	// Imported is set if the sidecars found this offset upstream. They do not know what happened there since the
	// partition's previous commit.
	Imported bool `json:"imported,omitempty"`
	// StartOfLog is set if the client committed -2, which stands for the oldest record. The offset is then 0.
	StartOfLog bool `json:"start_of_log,omitempty"`
	// WithoutMembers is set if the offset jumped while the group had no members. See [Jumps].
	WithoutMembers bool `json:"without_members,omitempty"`
	// FromEvent is set if only a seek's event shows this offset. The log lacks it, so it is unknown how long it lasted.
	FromEvent bool `json:"from_event,omitempty"`
}

// TopicPartition returns the partition that the commit is for.
func (c *Commit) TopicPartition() Partition { return Partition{Topic: c.Topic, Index: c.Partition} }

// ReadCommit decodes an offset record of the group. It returns false for any other record. A deletion has no time.
func ReadCommit(id string, r Record) (c Commit, ok bool) {
	key, ok := parseKey(r.Key)
	if !ok || key.keyType != keyOffset || string(key.group) != id {
		return c, false
	}

	c = Commit{Topic: string(key.topic), Partition: key.partition, Offset: -1}
	if r.Value == nil {
		return c, true
	}

	o, ok := decodeOffset(r.Value)
	c.Offset = o.offset
	if o.offset == StartOfLog {
		c.Offset = 0
		c.StartOfLog = true
	}
	c.At = time.UnixMilli(o.committedAt)
	c.Metadata = string(o.metadata)
	c.Imported = o.followsGap()
	if o.topicID != [16]byte{} {
		c.TopicID = bytes.Clone(o.topicID[:])
	}
	return c, ok
}

// DecodeOffsetRecord returns the commit time (Unix milliseconds), the offset and [Commit.Imported] of an offset record.
// For any other record, ok is false. Only the history of offsets matters to users, so it is retained for longer.
func DecodeOffsetRecord(key, value []byte) (committed, offset int64, imported, ok bool) {
	if k, known := parseKey(key); !known || k.keyType != keyOffset {
		return 0, 0, false, false
	}
	if value == nil {
		return 0, -1, false, true
	}
	o, ok := decodeOffset(value)
	return o.committedAt, o.offset, o.followsGap(), ok
}

func (c *committedOffset) followsGap() bool { return c.imported && !c.ownCopy }
