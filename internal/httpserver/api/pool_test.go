package api

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/internal/kafka/keylookup"
	"github.com/oncemq/oncemq/internal/security"
	"github.com/oncemq/oncemq/internal/server/request"
)

// testPool runs f in virtual time. synctest fails it if a client is left open.
func testPool(t *testing.T, f func(t *testing.T, p *pool)) {
	synctest.Test(t, func(t *testing.T) {
		p := newPool(Config{Seed: request.NodeAddress(1)})
		defer p.close()
		f(t, p)
	})
}

func sessionOf(user any) *request.Session {
	return request.NewHTTPSession(security.Principal(fmt.Sprint("User:", user)), netip.MustParseAddr("127.0.0.1"))
}

func borrow(t *testing.T, p *pool, s *request.Session) (*kgo.Client, func()) {
	t.Helper()
	client, release, err := p.acquire(t.Context(), s)
	if err != nil {
		t.Fatal(err)
	}
	return client, release
}

func wantRejected(t *testing.T, p *pool, s *request.Session, status int) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), requestTimeout)
	defer cancel()
	if _, _, err := p.acquire(ctx, s); err == nil || classify(err).status != status {
		t.Errorf("acquire: error %v, want status %d", err, status)
	}
}

func isClosed(client *kgo.Client) bool { return client.Context().Err() != nil }

func TestClientServesOneRequestOfOneCallerAtATime(t *testing.T) {
	testPool(t, func(t *testing.T, p *pool) {
		first, release := borrow(t, p, sessionOf("a"))
		if second, _ := borrow(t, p, sessionOf("a")); second == first {
			t.Error("two requests in flight share a client")
		}
		release()
		elsewhere, recreated := sessionOf("a"), sessionOf("a")
		elsewhere.Address, recreated.Login[0] = netip.MustParseAddr("::1"), 1
		for _, other := range []*request.Session{sessionOf("b"), elsewhere, recreated} {
			if client, _ := borrow(t, p, other); client == first {
				t.Errorf("caller %+v got the client of another", other)
			}
		}
		if again, _ := borrow(t, p, sessionOf("a")); again != first {
			t.Error("the caller's idle client was not reused")
		}
	})
}

func TestRequestsBeyondTheLimitWait(t *testing.T) {
	testPool(t, func(t *testing.T, p *pool) {
		first, release := borrow(t, p, sessionOf("a"))
		for range clientsMax/2 - 1 {
			borrow(t, p, sessionOf("a"))
		}
		wantRejected(t, p, sessionOf("a"), http.StatusServiceUnavailable)
		for i := range clientsMax / 2 {
			borrow(t, p, sessionOf(i))
		}
		wantRejected(t, p, sessionOf("b"), http.StatusServiceUnavailable)
		time.AfterFunc(time.Second, release)
		if borrow(t, p, sessionOf("b")); !isClosed(first) || len(p.clients) != clientsMax {
			t.Errorf("idle client closed: %v, with %d clients; want it to make room", isClosed(first), len(p.clients))
		}
	})
}

func TestBusyUsersLeaveRoomForOthers(t *testing.T) {
	testPool(t, func(t *testing.T, p *pool) {
		for i := range 4 * clientsMax {
			busy := sessionOf(i % 2)
			busy.Address = netip.AddrFrom4([4]byte{127, 0, 0, byte(i)})
			go p.acquire(t.Context(), busy)
		}
		synctest.Wait()
		for i := range clientsMax / 4 {
			borrow(t, p, sessionOf(fmt.Sprint("other", i/2)))
		}
	})
}

func TestOnlyIdleClientsExpire(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newPool(Config{Seed: request.NodeAddress(1)})
		client, release := borrow(t, p, sessionOf("a"))
		release()
		time.Sleep(clientIdleTimeout - time.Second)
		_, release = borrow(t, p, sessionOf("a"))
		if time.Sleep(2 * clientIdleTimeout); isClosed(client) {
			t.Error("a client in use was closed")
		}
		release()
		time.Sleep(clientIdleTimeout)
		if synctest.Wait(); !isClosed(client) || len(p.clients) > 0 {
			t.Errorf("idle client closed: %v, with %d clients left", isClosed(client), len(p.clients))
		}
	})
}

func TestClosedPoolHasNoClients(t *testing.T) {
	testPool(t, func(t *testing.T, p *pool) {
		busy, releaseBusy := borrow(t, p, sessionOf("a"))
		idle, release := borrow(t, p, sessionOf("a"))
		release()
		p.close()
		if releaseBusy(); !isClosed(busy) || !isClosed(idle) || len(p.clients) > 0 {
			t.Errorf("closed: busy %v, idle %v, with %d clients left", isClosed(busy), isClosed(idle), len(p.clients))
		}
		wantRejected(t, p, sessionOf("a"), http.StatusServiceUnavailable)
	})
}

func TestRetriesEndWhileOthersWaitForAClient(t *testing.T) {
	for _, path := range []string{"/v1/topics/t/idempotency-keys?key=k", "/v1/topics/t/conflicts"} {
		synctest.Test(t, func(t *testing.T) {
			a := New(Config{
				Node: struct{ Node }{}, Seed: request.NodeAddress(1), Now: time.Now,
				Caller: func(context.Context) *request.Session { return sessionOf("a") },
				Dial:   func(context.Context, *request.Session, string) (net.Conn, error) { return nil, net.ErrClosed },
			})
			defer a.Close()
			var calls sync.WaitGroup
			defer calls.Wait()
			began := time.Now()
			for range clientsMax / 2 {
				calls.Go(func() {
					w := httptest.NewRecorder()
					if a.ServeHTTP(w, httptest.NewRequestWithContext(t.Context(), http.MethodGet, path, nil)); w.Code != http.StatusServiceUnavailable {
						t.Errorf("%s: %d %s, want 503", path, w.Code, w.Body)
					}
				})
			}
			synctest.Wait()
			borrow(t, a.clients, sessionOf("a"))
			if waited := time.Since(began); waited > keylookup.Timeout/3 {
				t.Errorf("%s: another request waited %v for a client, want one attempt at most", path, waited)
			}
		})
	}
}
