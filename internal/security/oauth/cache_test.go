package oauth

import (
	"context"
	"crypto/ed25519"
	"encoding/json"
	"errors"
	"io"
	"log/slog"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/go-jose/go-jose/v4"
)

// endpoint is a key set's source in virtual time.
type endpoint struct {
	t       *testing.T
	cache   *keyCache
	fetches atomic.Int32
	signed  time.Time // of the tokens; zero is long ago
	respond atomic.Pointer[func(context.Context) (string, error)]
}

func startEndpoint(t *testing.T, respond func(context.Context) (string, error)) *endpoint {
	e := &endpoint{t: t}
	e.set(respond)
	e.cache = newKeyCache(source{open: func(ctx context.Context) (io.ReadCloser, error) {
		e.fetches.Add(1)
		text, err := (*e.respond.Load())(ctx)
		return io.NopCloser(strings.NewReader(text)), err
	}}, slog.New(slog.DiscardHandler), time.Now)
	e.cache.start(t.Context())
	t.Cleanup(e.cache.close)
	return e
}

func (e *endpoint) set(respond func(context.Context) (string, error)) { e.respond.Store(&respond) }

func keysNamed(ids ...string) func(context.Context) (string, error) {
	set := jose.JSONWebKeySet{Keys: []jose.JSONWebKey{}}
	for _, id := range ids {
		set.Keys = append(set.Keys, jose.JSONWebKey{KeyID: id, Key: ed25519.NewKeyFromSeed(make([]byte, 32)).Public()})
	}
	data, err := json.Marshal(set)
	return func(context.Context) (string, error) { return string(data), err }
}

func down(context.Context) (string, error) { return "", errors.New("connection refused") }

// expect looks up a key, and checks the result and how long it took.
func (e *endpoint) expect(id string, want error, after time.Duration) {
	e.t.Helper()
	start := time.Now()
	if _, err := e.cache.find(e.t.Context(), id, e.signed); err != want || time.Since(start) != after {
		e.t.Errorf("find(%q) = %v after %s, want %v after %s", id, err, time.Since(start), want, after)
	}
}

func pass(d time.Duration) {
	<-time.After(d)
	synctest.Wait()
}

func TestUnknownKeyIsFetchedAtMostEveryTenSeconds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		e := startEndpoint(t, keysNamed("old"))
		e.expect("old", nil, 0)
		e.set(keysNamed("old", "new"))
		pass(9 * time.Second)
		e.signed = time.Now()
		e.expect("new", ErrNoKeys, 0)
		pass(time.Second)
		e.expect("new", nil, 0)
		for range 60 {
			pass(time.Second)
			var logins sync.WaitGroup
			for range 10 {
				logins.Go(func() { e.expect("forged", ErrUnknownKey, 0) })
			}
			logins.Wait()
		}
		if n := e.fetches.Load(); n != 2+6 {
			t.Errorf("%d fetches, want 2 and then 6 in a minute", n)
		}
	})
}

// Clients take a failed login as final, so a new key must not cause one while it cannot be fetched.
func TestKeyIsUnknownOnlyAfterAFetchSinceTheTokenWasSigned(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		e := startEndpoint(t, keysNamed("old"))
		pass(fetchPause)
		e.signed = time.Now()
		e.set(down)
		e.expect("new", ErrNoKeys, 0) // the fetch fails
		e.expect("new", ErrNoKeys, 0) // in the pause
		e.set(func(ctx context.Context) (string, error) {
			<-time.After(2 * fetchWait)
			return keysNamed("old", "new")(ctx)
		})
		pass(fetchPause)
		e.expect("new", ErrNoKeys, fetchWait) // the fetch is slow
		pass(fetchWait)
		e.expect("new", nil, 0)
		e.expect("forged", ErrUnknownKey, 0)
	})
}

func TestRemovedKeyStopsWorking(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		e := startEndpoint(t, keysNamed("a", "b"))
		e.expect("a", nil, 0)
		e.set(keysNamed("b"))
		pass(refreshInterval)
		e.expect("a", ErrUnknownKey, 0)
		e.expect("b", nil, 0)
		e.set(keysNamed())
		pass(refreshInterval)
		e.expect("b", ErrUnknownKey, 0)
	})
}

func TestOutageKeepsKeys(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		e := startEndpoint(t, down)
		e.expect("a", ErrNoKeys, 0)
		e.set(keysNamed("a"))
		pass(fetchPause)
		e.expect("a", nil, 0)
		for _, body := range []string{"", "<html>", "{}", `{"keys":null}`, `{"keys":[`} {
			e.set(func(context.Context) (string, error) { return body, nil })
			pass(2 * refreshInterval)
			e.expect("a", nil, 0)
		}
		e.set(down)
		pass(time.Hour)
		e.expect("a", nil, 0)
	})
}

func TestSlowEndpointDelaysOnlyUnknownKeys(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		e := startEndpoint(t, keysNamed("a"))
		pass(fetchPause)
		e.set(func(ctx context.Context) (string, error) {
			<-ctx.Done()
			return "", ctx.Err()
		})
		e.expect("b", ErrUnknownKey, fetchWait)
		e.expect("a", nil, 0)
		e.set(keysNamed("b"))
		pass(fetchTimeout + fetchPause)
		e.expect("a", ErrUnknownKey, 0)
		e.expect("b", nil, 0)
	})
}
