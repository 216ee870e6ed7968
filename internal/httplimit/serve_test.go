package httplimit_test

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/oncemq/oncemq/internal/httplimit"
	"github.com/oncemq/oncemq/internal/httpserver"
	"github.com/oncemq/oncemq/internal/security/acl"
	"github.com/oncemq/oncemq/internal/server/request"
	"github.com/oncemq/oncemq/internal/testutil/memnet"
)

// consoleTimeout is the time that the console allows for a response.
const consoleTimeout = 30 * time.Second

type withoutACLs struct{ httpserver.Accounts }

func (withoutACLs) AuthorizeCluster(context.Context, *request.Session, string, acl.Operation) error {
	return nil
}

func withServer(t *testing.T, check func(p *memnet.Listener)) {
	synctest.Test(t, func(t *testing.T) {
		p := memnet.NewListener()
		gate := &httpserver.Gate{
			Access:     httpserver.Access{Console: httpserver.Anywhere, Metrics: httpserver.Anywhere},
			Operations: httpserver.Handler(func() error { return nil }, httpserver.NewMetrics("1.2.3", "abc"), true),
			Now:        time.Now,
		}
		gate.Open(httpserver.Node{Accounts: withoutACLs{}, Page: http.NotFoundHandler(), API: http.HandlerFunc(longPoll)})
		server := httplimit.Serve(p, gate,
			httplimit.Options{Connections: httplimit.ConnectionsMin, Log: slog.New(slog.DiscardHandler), Now: time.Now})
		check(p)
		if err := server.Close(); err != nil {
			t.Error(err)
		}
	})
}

// longPoll responds just before the console's timeout, or soon for /v1/quick.
func longPoll(w http.ResponseWriter, r *http.Request) {
	wait := consoleTimeout - time.Second
	if r.URL.Path == "/v1/quick" {
		wait = httplimit.TurnoverMax / 2
	}
	select {
	case <-time.After(wait):
	case <-r.Context().Done():
		w.WriteHeader(http.StatusGatewayTimeout)
	}
}

// getReadyz requests /readyz on c, leaves c open and returns the status.
func getReadyz(t *testing.T, c net.Conn) int {
	t.Helper()
	sendGet(t, c, "/readyz")
	return readStatus(t, c)
}

func sendGet(t *testing.T, c net.Conn, path string) {
	t.Helper()
	if _, err := io.WriteString(c, "GET "+path+" HTTP/1.1\r\nHost: localhost\r\n\r\n"); err != nil {
		t.Fatal(err)
	}
}

func readStatus(t *testing.T, c net.Conn) int {
	t.Helper()
	response, err := http.ReadResponse(bufio.NewReader(c), nil)
	if err != nil {
		t.Fatal(err)
	}
	return response.StatusCode
}

// mustCloseWithin waits until the server closes c and checks the elapsed virtual time.
func mustCloseWithin(t *testing.T, c net.Conn, within time.Duration) {
	t.Helper()
	start := time.Now()
	_, _ = io.Copy(io.Discard, c)
	if took := time.Since(start); took > within {
		t.Errorf("closed after %v, want at most %v", took, within)
	}
}

// A flood of connections in any state closes only its own oldest ones.
func TestFloodsDoNotBlockProbes(t *testing.T) {
	const request = "GET /readyz HTTP/1.1\r\nHost: h\r\n"
	for name, text := range map[string]string{
		"silent": "", "incomplete header": request, "missing body": request + "Content-Length: 1\r\n\r\n", "unread response": request + "\r\n",
	} {
		t.Log(name)
		withServer(t, func(p *memnet.Listener) {
			scraper, poll, start := p.Dial(), p.Dial(), time.Now()
			getReadyz(t, scraper)
			sendGet(t, poll, "/v1/poll")
			var flood []net.Conn
			for range httplimit.ConnectionsMin + 20 {
				c := p.Dial()
				if flood = append(flood, c); text != "" {
					_, _ = io.WriteString(c, text)
				}
				synctest.Wait()
			}
			if probe, scrape := getReadyz(t, p.Dial()), getReadyz(t, scraper); probe != 200 || scrape != 200 || time.Since(start) > httplimit.EvictAfter {
				t.Errorf("statuses %d and %d after %v, want 200 within %v", probe, scrape, time.Since(start), httplimit.EvictAfter)
			}
			mustCloseWithin(t, flood[0], 0)
			if status := readStatus(t, poll); status != http.StatusOK {
				t.Errorf("status of the long poll = %d, want 200", status)
			}
		})
	}
}

// Far more callers than the server has places connect, and only then send their requests.
func TestEveryCallerGetsAResponse(t *testing.T) {
	const all = 4 * httplimit.ConnectionsMin
	for path, served := range map[string]int32{"/readyz": all, "/v1/quick": all, "/v1/poll": httplimit.ConnectionsMin / 4 * 3} {
		withServer(t, func(p *memnet.Listener) {
			var callers sync.WaitGroup
			var ok atomic.Int32
			for range all {
				callers.Go(func() {
					c := p.Dial()
					<-time.After(httplimit.EvictAfter / 2)
					if sendGet(t, c, path); readStatus(t, c) == http.StatusOK {
						ok.Add(1)
					}
				})
			}
			<-time.After(consoleTimeout / 2)
			start := time.Now()
			probe := getReadyz(t, p.Dial())
			if took := time.Since(start); took > httplimit.EvictAfter {
				t.Errorf("%s: a probe took %v", path, took)
			}
			if callers.Wait(); probe != http.StatusOK || ok.Load() != served {
				t.Errorf("%s: %d requests were served and a probe got %d, want %d and 200", path, ok.Load(), probe, served)
			}
		})
	}
}

func TestHeaderLinesAreLimited(t *testing.T) {
	const start = "GET /readyz HTTP/1.1\r\nHost: h\r\n"
	var lines string
	for i := range httplimit.HeaderLinesMax + 1 {
		lines += fmt.Sprintf("%d:\n", i)
	}
	for text, want := range map[string]int{
		start + lines: 400, start + lines + "\n": 431, start + "Content-Length: 9000\r\n\r\n" + strings.Repeat("\n", 9000): 200,
	} {
		withServer(t, func(p *memnet.Listener) {
			c := p.Dial()
			if _, _ = io.WriteString(c, text); readStatus(t, c) != want {
				t.Errorf("a request of %d bytes did not get status %d", len(text), want)
			}
		})
	}
}

func TestIdleAndSlowConnectionsTimeOut(t *testing.T) {
	withServer(t, func(p *memnet.Listener) {
		idle := p.Dial()
		getReadyz(t, idle)
		mustCloseWithin(t, idle, httplimit.IdleTimeout)
		mustCloseWithin(t, p.Dial(), httplimit.RequestTimeout)
		slow := p.Dial()
		for range 3 { // trickling bytes does not extend the timeout
			<-time.After(httplimit.RequestTimeout / 4)
			if _, err := io.WriteString(slow, "G"); err != nil {
				t.Fatal(err)
			}
		}
		mustCloseWithin(t, slow, httplimit.RequestTimeout/4)
	})
}

func TestOversizedHeaderIsRejected(t *testing.T) {
	withServer(t, func(p *memnet.Listener) {
		c := p.Dial()
		go func() {
			// The server stops reading partway and closes the connection.
			_, _ = io.WriteString(c, "GET /readyz HTTP/1.1\r\nHost: h\r\nX: "+strings.Repeat("x", 2*httplimit.HeaderBytesMax)+"\r\n\r\n")
		}()
		response, err := http.ReadResponse(bufio.NewReader(c), nil)
		if err != nil || response.StatusCode != http.StatusRequestHeaderFieldsTooLarge {
			t.Errorf("%v, %v", response, err)
		}
		mustCloseWithin(t, c, time.Second)
	})
}
