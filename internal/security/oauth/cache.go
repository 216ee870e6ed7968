package oauth

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/oncemq/oncemq/internal/base/delay"
	"github.com/oncemq/oncemq/internal/base/workqueue"
)

const (
	// refreshInterval is how long a key that the issuer has removed stays in use.
	refreshInterval = 5 * time.Minute
	// fetchPause is the least time between two fetches, so that clients cannot flood the issuer.
	fetchPause = 10 * time.Second
	// fetchTimeout limits a fetch, and fetchWait how long a login waits for one.
	fetchTimeout = 30 * time.Second
	fetchWait    = 5 * time.Second
	// failuresPerLine limits the log to a line a minute during an outage.
	failuresPerLine = 6
)

var errNoUsableKey = errors.New("key set has no key for signatures: ECDSA, Ed25519, or RSA of 2048 to 8192 bits")

// keyCache holds the newest key set, and fetches the next.
//
// Package keyfunc does not fit. It rejects a whole set for one malformed key, and it does not tell
// when a set was fetched, which find needs to keep a rotation from failing logins for good.
type keyCache struct {
	source source
	logger *slog.Logger
	now    func() time.Time
	wanted chan struct{} // asks for a fetch; capacity 1
	stop   context.CancelFunc
	done   chan struct{}
	// skipped is the result of the last load, so that each key is logged once.
	skipped []skippedKey

	mu   sync.Mutex
	keys keySet    // nil before the first successful fetch
	asOf time.Time // the start of the fetch that returned keys
	// fetched is closed when the running or next fetch has ended. It is nil during fetchPause.
	fetched chan struct{}
}

func newKeyCache(src source, logger *slog.Logger, now func() time.Time) *keyCache {
	return &keyCache{
		source: src, logger: logger.With("jwks", src.name), now: now,
		wanted: make(chan struct{}, 1), done: make(chan struct{}), fetched: make(chan struct{}),
	}
}

func (c *keyCache) start(ctx context.Context) {
	ctx, c.stop = context.WithCancel(ctx)
	go c.run(ctx, c.keys != nil)
}

func (c *keyCache) close() {
	c.stop()
	<-c.done
}

// find returns the keys with an ID, after a fetch if there are none and one is allowed. An
// issuer publishes a key before it signs with it, so a key is certain to be unknown only if the set
// was fetched after the token was signed.
func (c *keyCache) find(ctx context.Context, id string, signed time.Time) (keySet, error) {
	keys, fetched := c.current()
	if len(keys.find(id)) == 0 && fetched != nil {
		workqueue.Signal(c.wanted)
		ctx, cancel := context.WithTimeout(ctx, fetchWait)
		defer cancel()
		select {
		case <-fetched:
		case <-c.done:
		case <-ctx.Done():
		}
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	switch keys = c.keys.find(id); {
	case len(keys) > 0:
		return keys, nil
	case c.keys == nil || c.asOf.Before(signed):
		return nil, ErrNoKeys
	}
	return nil, ErrUnknownKey
}

func (c *keyCache) current() (keySet, chan struct{}) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.keys, c.fetched
}

// run fetches the key set when a token asks for it or the keys are old, and retries a failure.
func (c *keyCache) run(ctx context.Context, fresh bool) {
	defer close(c.done)
	for failures := 0; ; {
		if fresh && !delay.SleepUnless(ctx, refreshInterval-fetchPause, c.wanted) {
			return
		}
		err := c.load(ctx)
		if fresh = err == nil; fresh {
			failures = 0
		} else if ctx.Err() == nil {
			if failures%failuresPerLine == 0 {
				keys, _ := c.current()
				c.logger.Warn("failed to fetch token signing keys; retrying", "keys_in_use", len(keys), "error", err)
			}
			failures++
		}
		if !c.pause(ctx) {
			return
		}
	}
}

// pause wakes the logins that wait for a fetch, and lets none wait for fetchPause.
func (c *keyCache) pause(ctx context.Context) bool {
	c.mu.Lock()
	close(c.fetched)
	c.fetched = nil
	c.mu.Unlock()
	if !delay.Sleep(ctx, fetchPause) {
		return false
	}
	select {
	case <-c.wanted: // the last fetch has answered it
	default:
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.fetched = make(chan struct{})
	return true
}

// load fetches the key set. A well-formed set without a usable key is an error, but still replaces
// the keys: the issuer has withdrawn them.
func (c *keyCache) load(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, fetchTimeout)
	defer cancel()
	started := c.now()
	r, err := c.source.open(ctx)
	if err != nil {
		return err
	}
	defer r.Close()
	keys, skipped, err := readKeySet(r)
	if err != nil {
		return err
	}
	c.mu.Lock()
	changed := !slices.Equal(c.keys.ids(), keys.ids())
	c.keys, c.asOf = keys, started
	c.mu.Unlock()
	for _, key := range skipped {
		if !slices.Contains(c.skipped, key) {
			c.logger.Warn("skipping a key of the JWKS", "position", key.position, "key_id", key.id, "reason", key.reason)
		}
	}
	c.skipped = skipped
	switch {
	case len(keys) == 0 && len(skipped) > 0:
		return fmt.Errorf("%w; key 1: %s", errNoUsableKey, skipped[0].reason)
	case len(keys) == 0:
		return errNoUsableKey
	case changed:
		c.logger.Info("loaded token signing keys", "key_ids", keys.ids())
	}
	return nil
}
