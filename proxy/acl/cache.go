package acl

import "time"

// Cache holds the permissions that one login was granted. Denials are not kept, so a new ACL applies at once. The zero
// value is empty.
type Cache struct {
	grants map[Permission]grant
	bytes  int // never less than the memory of grants
}

// grant is a cached permission. Its age counts from when its probe was sent, since it may have been revoked right
// after.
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
			c.reserve(entryBytes + len(p.Name) + len(p.group))
		}
		c.grants[p] = grant{sentAt: sentAt}
	}
}

// reserve accounts for a new entry, after clearing the cache if it would not fit.
func (c *Cache) reserve(size int) {
	if c.grants == nil || c.bytes+size > maxCacheBytes {
		*c = Cache{grants: map[Permission]grant{}}
	}
	c.bytes += size
}

// grantState is what the cache knows about a permission.
type grantState uint8

const (
	grantMissing grantState = iota // never granted, or expired
	grantValid
	grantStale // still valid, but due for a probe
)

func (c *Cache) stateOf(p Permission, now time.Time) grantState {
	g, cached := c.grants[p]
	age := now.Sub(g.sentAt)
	switch {
	case !cached || age >= ExpireAfter:
		return grantMissing
	case age >= RefreshAfter && !g.refreshing:
		return grantStale
	}
	return grantValid
}

// markRefreshing records that a stale grant gets a probe, so that later requests do not send another.
func (c *Cache) markRefreshing(p Permission) {
	g := c.grants[p]
	g.refreshing = true
	c.grants[p] = g
}
