package acl

import (
	"fmt"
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

// Cache holds the permissions that one login was granted. Denials are not kept, so a new ACL applies at once. The zero
// value is empty.
type Cache struct {
	grants map[Permission]grant
	bytes  int // never less than the memory of grants
}

type grant struct {
	sentAt     time.Time
	refreshing bool
}

// Store records the results of a probe that was sent at sentAt. A full cache is cleared.
func (c *Cache) Store(results Results, sentAt time.Time) {
	for p, allowed := range results {
		if !allowed {
			delete(c.grants, p)
			continue
		}
		if _, known := c.grants[p]; !known {
			size := entryBytes + len(p.Name) + len(p.group)
			if c.bytes += size; c.grants == nil || c.bytes > maxCacheBytes {
				c.grants, c.bytes = map[Permission]grant{}, size
			}
		}
		c.grants[p] = grant{sentAt: sentAt}
	}
}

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
func (k *Check) Complete() bool { return len(k.missing) == 0 && len(k.unknownIDs) == 0 }

// TooLarge reports whether the last result assumed more than MaxPermissions. Such a request must be rejected.
func (k *Check) TooLarge() bool { return len(k.missing) > MaxPermissions }

// Denial returns the first permission that the client was found to lack, if any.
func (k *Check) Denial() (Permission, bool) { return k.denial, k.denial.Operation != 0 }

// Probes returns what the upstream must respond to before the check is repeated.
func (k *Check) Probes() []Probe {
	missing := k.missing
	k.missing = nil
	return probesFor(missing)
}

// UnknownTopicIDs returns the ids that the caller must look up before the check is repeated.
func (k *Check) UnknownTopicIDs() [][16]byte {
	ids := k.unknownIDs
	k.unknownIDs, k.lookedUp = nil, k.lookedUp || len(ids) > 0
	return ids
}

// Refreshes returns the probes for permissions that were used and will expire soon. Nothing waits for their
// results, which belong in the cache.
func (k *Check) Refreshes() []Probe {
	stale := k.stale
	k.stale = nil
	return probesFor(stale)
}

// Record stores the results of one of the check's probes.
func (k *Check) Record(results Results) {
	if k.results == nil {
		k.results = Results{}
	}
	for p, allowed := range results {
		k.results[p] = allowed
	}
}

// Permission checks a single permission.
func (k *Check) Permission(p Permission) bool { return k.allows(p) }

// allows reports whether the client has a permission, or true if that is not known yet.
func (k *Check) allows(p Permission) bool {
	if p.Operation == 0 || !isName(p.Name) || !isName(p.group) {
		return false
	}
	k.consulted = true
	if allowed, known := k.results[p]; known {
		if !allowed && k.denial.Operation == 0 {
			k.denial = p
		}
		return allowed
	}
	g, cached := k.Cache.grants[p]
	switch age := k.Now.Sub(g.sentAt); {
	case !cached || age >= ExpireAfter:
		k.missing = append(k.missing, p)
	case age >= RefreshAfter && !g.refreshing:
		k.Cache.grants[p] = grant{sentAt: g.sentAt, refreshing: true}
		k.stale = append(k.stale, p)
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
func (k *Check) operations(resource kmsg.ACLResourceType, name string, ops ...kmsg.ACLOperation) (bits int32) {
	for _, op := range ops {
		if k.allows(Permission{Operation: op, Resource: resource, Name: name}) {
			bits |= 1 << op
		}
	}
	return bits
}

// topicError returns the error code for an operation on a topic, which is given by name or else by id.
func (k *Check) topicError(op kmsg.ACLOperation, name string, id [16]byte) int16 {
	if name == "" && id != [16]byte{} {
		var known bool
		switch name, known = k.Topics.TopicName(id); {
		case known:
		case k.lookedUp && k.Topics.IsHidden("", id): // from the sidecar, so the coordinator would reject it too
			return errTopicDenied
		case k.lookedUp, len(k.unknownIDs) == maxUnknownIDs:
			return errUnknownTopicID // do not forward it unchecked: the active sidecar might know the id
		default:
			k.unknownIDs = append(k.unknownIDs, id)
			return 0
		}
	}
	if !k.allows(onTopic(op, name)) {
		return errTopicDenied
	}
	return 0
}

// allowsTopics reports whether the client may perform an operation on all of the topics.
func (k *Check) allowsTopics(op kmsg.ACLOperation, names []string) bool {
	for _, name := range names {
		if !k.allows(onTopic(op, name)) {
			return false
		}
	}
	return true
}

// RequireLogin checks an arbitrary permission if the request needed none. Only the broker's response proves that the
// client has logged in.
func (k *Check) RequireLogin() {
	if !k.consulted {
		k.allows(onCluster(describe))
		k.consulted = false
	}
}
