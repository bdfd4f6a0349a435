package acl

import (
	"fmt"
	"maps"
	"math"
	"time"
	"unicode/utf8"

	"github.com/twmb/franz-go/pkg/kmsg"
)

const (
	// RefreshAfter is the age at which a granted permission is checked again. It remains valid meanwhile.
	RefreshAfter = 30 * time.Second
	// ExpireAfter is the age at which a granted permission expires, and so the longest that a revocation takes.
	ExpireAfter = 60 * time.Second

	// MaxPermissions limits how many permissions one request may need the upstream to check.
	MaxPermissions = 50_000

	maxUnknownIDs = 1000    // topic ids that one request may have looked up; further unknown ones are rejected
	maxCacheBytes = 1 << 20 // per connection; about 7,000 permissions
	entryBytes    = 128     // memory of a cache entry without its names
)

const (
	groupResource   = kmsg.ACLResourceTypeGroup
	topicResource   = kmsg.ACLResourceTypeTopic
	clusterResource = kmsg.ACLResourceTypeCluster
	txnResource     = kmsg.ACLResourceTypeTransactionalId

	read            = kmsg.ACLOperationRead
	create          = kmsg.ACLOperationCreate
	remove          = kmsg.ACLOperationDelete
	alter           = kmsg.ACLOperationAlter
	describe        = kmsg.ACLOperationDescribe
	describeConfigs = kmsg.ACLOperationDescribeConfigs
	alterConfigs    = kmsg.ACLOperationAlterConfigs
)

// Permission is an operation on a resource.
type Permission struct {
	Operation kmsg.ACLOperation
	Resource  kmsg.ACLResourceType
	Name      string
	group     string // for a transactional id: the group of the request, which the probe must name too
}

// String returns a text such as `READ on GROUP "billing"`.
func (p Permission) String() string {
	return fmt.Sprintf("%v on %v %.200q", p.Operation, p.Resource, p.Name)
}

// Results records whether the client has each permission.
type Results map[Permission]bool

// Check authorizes one request and filters its response.
type Check struct {
	Cache  *Cache
	Now    time.Time
	Topics interface {
		TopicName(id [16]byte) (string, bool)
		IsHidden(name string, id [16]byte) bool
	}

	results    Results // of this check's own probes; unlike cached ones, they do not expire
	missing    []Permission
	stale      []Permission
	unknownIDs [][16]byte
	denial     Permission // the first permission that was denied
	lookedUp   bool       // the caller has looked up unknownIDs, so ids that are still unknown do not exist
	consulted  bool       // some permission was needed
}

// Complete reports whether the last result is final: it assumed no permission and met no unknown topic id.
func (c *Check) Complete() bool { return len(c.missing) == 0 && len(c.unknownIDs) == 0 }

// TooLarge reports whether the last result assumed more than MaxPermissions. Such a request must be rejected.
func (c *Check) TooLarge() bool { return len(c.missing) > MaxPermissions }

// Denial returns the first permission that the client was found to lack, if any.
func (c *Check) Denial() (Permission, bool) { return c.denial, c.denial != Permission{} }

// Probes removes and returns what the upstream must respond to before the check is repeated.
func (c *Check) Probes() []Probe {
	missing := c.missing
	c.missing = nil
	return probesFor(missing)
}

// UnknownTopicIDs removes and returns the ids that the caller must look up before the check is repeated.
func (c *Check) UnknownTopicIDs() [][16]byte {
	ids := c.unknownIDs
	c.unknownIDs = nil
	if len(ids) > 0 {
		c.lookedUp = true
	}
	return ids
}

// Refreshes removes and returns the probes for permissions that were used and will expire soon. Nothing waits for their
// results, which belong in the cache.
func (c *Check) Refreshes() []Probe {
	stale := c.stale
	c.stale = nil
	return probesFor(stale)
}

// Record stores the results of one of the check's probes.
func (c *Check) Record(results Results) {
	if c.results == nil {
		c.results = Results{}
	}
	maps.Copy(c.results, results)
}

// Permission checks a single permission.
func (c *Check) Permission(p Permission) bool { return c.authorize(p) }

// authorize reports whether the client has a permission. If that is not known yet, it notes that a probe is needed and
// returns true, so that one pass finds all the permissions of a request.
func (c *Check) authorize(p Permission) bool {
	// What no probe can ask about is denied.
	if p.Operation == kmsg.ACLOperationUnknown || !isName(p.Name) || !isName(p.group) {
		return false
	}
	c.consulted = true

	if allowed, known := c.results[p]; known {
		if _, hasDenial := c.Denial(); !allowed && !hasDenial {
			c.denial = p
		}
		return allowed
	}

	switch c.Cache.stateOf(p, c.Now) {
	case grantMissing:
		c.missing = append(c.missing, p)
	case grantStale:
		c.Cache.markRefreshing(p)
		c.stale = append(c.stale, p)
	}
	return true
}

// isName reports whether s can be encoded in a probe, and would come back unchanged in the response.
func isName(s string) bool { return len(s) <= math.MaxInt16 && utf8.ValidString(s) }

func onGroup(op kmsg.ACLOperation, id string) Permission {
	return Permission{Operation: op, Resource: groupResource, Name: id}
}

func onTopic(op kmsg.ACLOperation, name string) Permission {
	return Permission{Operation: op, Resource: topicResource, Name: name}
}

func onCluster(op kmsg.ACLOperation) Permission {
	return Permission{Operation: op, Resource: clusterResource}
}

// operations returns those of ops that the client may perform on a resource, as a bit field (KIP-430).
func (c *Check) operations(resource kmsg.ACLResourceType, name string, ops ...kmsg.ACLOperation) (bits int32) {
	for _, op := range ops {
		if c.authorize(Permission{Operation: op, Resource: resource, Name: name}) {
			bits |= 1 << op
		}
	}
	return bits
}

// topicError returns the error code for an operation on a topic, which is given by name or else by id.
func (c *Check) topicError(op kmsg.ACLOperation, name string, id [16]byte) int16 {
	if name == "" && id != [16]byte{} {
		resolved, known := c.Topics.TopicName(id)
		if !known {
			return c.noteUnknownID(id)
		}
		name = resolved
	}

	if !c.authorize(onTopic(op, name)) {
		return errTopicDenied
	}
	return 0
}

// noteUnknownID asks the caller to look up a topic id, and returns 0. If it is too late for that, it returns the
// topic's error code.
func (c *Check) noteUnknownID(id [16]byte) int16 {
	switch {
	case c.lookedUp && c.Topics.IsHidden("", id):
		// The sidecar may not describe the topic, so the coordinator would reject it too.
		return errTopicDenied
	case c.lookedUp || len(c.unknownIDs) == maxUnknownIDs:
		// The topic must not be forwarded unchecked, because the active sidecar might know its id.
		return errUnknownTopicID
	}

	c.unknownIDs = append(c.unknownIDs, id)
	return 0
}

// authorizeTopics reports whether the client may perform an operation on all of the topics.
func (c *Check) authorizeTopics(op kmsg.ACLOperation, names []string) bool {
	for _, name := range names {
		if !c.authorize(onTopic(op, name)) {
			return false
		}
	}
	return true
}

// RequireLogin checks an arbitrary permission if the request needed none. Only the broker's response proves that the
// client has logged in.
func (c *Check) RequireLogin() {
	if !c.consulted {
		c.authorize(onCluster(describe))
		// This permission is not one of the request's, so a repeated check must ask for it again.
		c.consulted = false
	}
}
