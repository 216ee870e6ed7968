package schemaregistry

import (
	"container/list"
	"context"
	"errors"
	"fmt"
	"sync"
	"time"
)

const (
	cacheEntriesMax = 4096
	lookupsMax      = 64

	// refreshInterval is the age at which a schema in use is fetched again, in the background. An ID
	// changes its meaning only if the registry is replaced.
	refreshInterval = 5 * time.Minute
	// retryInterval is how long a failure or an outage is remembered.
	retryInterval = 10 * time.Second
	// probeWait is how long callers wait for a registry whose last lookup met an outage.
	probeWait = 500 * time.Millisecond
)

var (
	errBusy = fmt.Errorf("%w: too many lookups are in flight", ErrUnavailable)
	// errThrottled makes callers wait, so that they do not pass a valid record.
	errThrottled = fmt.Errorf("%w: lookups are slowed down, because many have failed", ErrUnavailable)
	// errNotLookedUp lets callers go on, or a topic with longs as keys would be read at 5 records a second.
	errNotLookedUp = errors.New("the data seems to be in another format, and its schema ID was not looked up because many others were unknown")
)

// entry is the result of a schema's last lookup.
type entry struct {
	key     schemaKey
	schema  *schema
	err     error
	expires time.Time
}

// lookup is a lookup in flight.
type lookup struct {
	// released is closed when callers should stop waiting, after the result has been set.
	released chan struct{}
	schema   *schema
	err      error
}

// release gives the callers a result, unless they have one. The cache must be locked.
func (l *lookup) release(s *schema, err error) {
	if l.schema == nil && l.err == nil {
		l.schema, l.err = s, err
		close(l.released)
	}
}

// failureBudget limits failed lookups to 5 per second and to a tenth of the time, after a burst of
// 50 or of one second. Its value is the time at which the past failures are paid for.
type failureBudget struct{ paid time.Time }

func (b *failureBudget) allows(now time.Time) bool { return b.paid.Sub(now) < 10*time.Second }

func (b *failureBudget) charge(now time.Time, took time.Duration) {
	if b.paid.Before(now) {
		b.paid = now
	}
	b.paid = b.paid.Add(max(10*took, 200*time.Millisecond))
	if limit := now.Add(time.Minute); b.paid.After(limit) { // many slow lookups ended at once
		b.paid = limit
	}
}

// cache keeps the most recently used schemas and failures, and decides when to ask the registry.
type cache struct {
	load     func(context.Context, schemaKey) (*schema, error)
	bytesMax int
	now      func() time.Time
	running  context.Context // ends at close
	stop     context.CancelFunc
	loading  sync.WaitGroup

	// The cache is limited by the schemas' bytes, and the usual LRU libraries count only entries.
	mu          sync.Mutex
	entries     map[schemaKey]*list.Element
	byUse       list.List // of *entry, the most recently used first
	memoryBytes int
	lookups     map[schemaKey]*lookup

	outage  error // of the last lookup, or nil
	probeAt time.Time

	// Binary data that begins with a zero byte yields endless IDs, which exhaust the first budget.
	// The second is for IDs that are likely to be real, or that recur while they are still in refused.
	budget, reserve failureBudget
	refused         [251]schemaKey
}

func newCache(load func(context.Context, schemaKey) (*schema, error), bytesMax int, now func() time.Time) *cache {
	c := &cache{load: load, bytesMax: bytesMax, now: now, entries: make(map[schemaKey]*list.Element), lookups: make(map[schemaKey]*lookup)}
	c.running, c.stop = context.WithCancel(context.Background())
	return c
}

func (c *cache) close() {
	c.mu.Lock()
	c.stop()
	c.mu.Unlock()
	c.loading.Wait()
}

// get returns the schema of key. likely is the result of Data.LikelyFramed.
func (c *cache) get(ctx context.Context, key schemaKey, likely bool) (*schema, error) {
	s, l, err := c.find(key, likely)
	if l == nil {
		return s, err
	}
	select {
	case <-l.released:
		return l.schema, l.err
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

// find returns a schema, a lookup to wait for, or an error.
func (c *cache) find(key schemaKey, likely bool) (*schema, *lookup, error) {
	now := c.now()
	c.mu.Lock()
	defer c.mu.Unlock()
	if element := c.entries[key]; element != nil {
		c.byUse.MoveToFront(element)
		switch e := element.Value.(*entry); {
		case now.Before(e.expires):
			return e.schema, nil, e.err
		case e.schema != nil:
			_, _ = c.start(key, likely, now) // if refused, a later call refreshes the schema
			return e.schema, nil, nil
		}
	}
	l, err := c.start(key, likely, now)
	return nil, l, err
}

// start returns the lookup of key, which it starts if necessary. The cache must be locked.
func (c *cache) start(key schemaKey, likely bool, now time.Time) (*lookup, error) {
	if l := c.lookups[key]; l != nil {
		return l, nil
	}
	budget, refused := &c.budget, &c.refused[(int(key.id)+int(key.guid[0]))%len(c.refused)]
	switch {
	case c.running.Err() != nil:
		return nil, outageError{"the decoder is closed"}
	case c.outage != nil && now.Before(c.probeAt):
		return nil, c.outage
	case len(c.lookups) == lookupsMax:
		return nil, errBusy
	case budget.allows(now):
	case c.reserve.allows(now) && (likely || *refused == key):
		budget = &c.reserve
	case likely:
		return nil, errThrottled
	default:
		*refused = key
		return nil, errNotLookedUp
	}
	l := &lookup{released: make(chan struct{})}
	c.lookups[key] = l
	outage := c.outage
	c.probeAt = now.Add(retryInterval)
	c.loading.Go(func() {
		if outage != nil {
			defer time.AfterFunc(probeWait, func() {
				c.mu.Lock()
				defer c.mu.Unlock()
				l.release(nil, outage)
			}).Stop()
		}
		s, err := c.load(c.running, key)
		c.finish(key, s, err, budget, now)
	})
	return l, nil
}

func (c *cache) finish(key schemaKey, s *schema, err error, budget *failureBudget, started time.Time) {
	now := c.now()
	c.mu.Lock()
	defer c.mu.Unlock()
	l := c.lookups[key]
	delete(c.lookups, key)
	if outage, ok := errors.AsType[outageError](err); ok {
		c.outage, c.probeAt = outage, now.Add(retryInterval)
		l.release(nil, outage)
		return
	}
	c.outage = nil
	e := &entry{key: key, schema: s, expires: now.Add(refreshInterval)}
	if err != nil {
		budget.charge(now, now.Sub(started))
		e.err, e.expires = fmt.Errorf("schema %v: %w", key, err), now.Add(retryInterval)
	}
	if element := c.entries[key]; element != nil {
		_, rejected := errors.AsType[rejection](err)
		if old := c.remove(element); old.schema != nil && (rejected || errors.Is(err, ErrUnavailable)) {
			e.schema, e.err = old.schema, nil
		}
	}
	c.entries[key] = c.byUse.PushFront(e)
	if e.schema != nil {
		c.memoryBytes += e.schema.memoryBytes
	}
	for len(c.entries) > cacheEntriesMax || c.memoryBytes > c.bytesMax {
		c.remove(c.byUse.Back())
	}
	l.release(e.schema, e.err)
}

func (c *cache) remove(element *list.Element) *entry {
	e := c.byUse.Remove(element).(*entry)
	delete(c.entries, e.key)
	if e.schema != nil {
		c.memoryBytes -= e.schema.memoryBytes
	}
	return e
}
