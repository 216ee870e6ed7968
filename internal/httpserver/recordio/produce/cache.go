package produce

import (
	"sync"
	"time"
)

const (
	// cachedTopicsMax limits a topicCache, which starts over when it is full.
	cachedTopicsMax = 256
	// cacheAgeMax limits how long a topicCache misses a change that no Stamp shows. A node applies its
	// own settings a moment after the metadata that has them.
	cacheAgeMax = time.Second
)

// Stamp describes a node's metadata at one time. The zero value lets a Writer reuse nothing.
type Stamp struct {
	// State is comparable, and is never the same again after a change of the topics, the users, the
	// ACLs or the leaders.
	State any
	// Current means that the node has every committed change, as a single node does.
	Current bool
	// Leased means that the node has every completed change of a topic with dedup.scope=topic: its
	// deletion, other settings for idempotency keys, and more partitions.
	Leased bool
}

// topicCache keeps the results of lookups while the node would give the same again. The zero value is
// ready for concurrent use.
type topicCache struct {
	mu     sync.Mutex
	state  any
	since  time.Time
	topics map[cacheKey]*topic
}

type cacheKey struct {
	caller Identity // the result depends on the ACLs
	topic  string
}

// get returns a topic or nil. With confirmed, the topic reflects every completed change.
//
// A lease does not cover a change that is still in progress, so two nodes can choose different
// partitions for an idempotency key while partitions are added. Only dedup.scope=topic then still
// stores the record once.
func (c *topicCache) get(key cacheKey, confirmed bool, stamp Stamp, now time.Time) *topic {
	c.mu.Lock()
	defer c.mu.Unlock()

	t := c.topics[key]
	switch {
	case t == nil || !c.holds(stamp, now):
		return nil
	case !confirmed, stamp.Current, stamp.Leased && t.batching.TopicScope:
		return t
	}
	return nil
}

// put adds the result of a lookup that began after stamp was taken.
func (c *topicCache) put(key cacheKey, t *topic, stamp Stamp, now time.Time) {
	c.mu.Lock()
	defer c.mu.Unlock()

	if !c.holds(stamp, now) || len(c.topics) == cachedTopicsMax {
		c.state, c.since, c.topics = stamp.State, now, make(map[cacheKey]*topic)
	}
	c.topics[key] = t
}

// holds reports whether the topics are valid for stamp. It requires c.mu.
func (c *topicCache) holds(stamp Stamp, now time.Time) bool {
	return stamp.State != nil && stamp.State == c.state && now.Sub(c.since) < cacheAgeMax
}
