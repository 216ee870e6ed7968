package httpserver

import (
	"bufio"
	"io"
	"log/slog"
	"net"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/oncemq/oncemq/internal/testutil/memnet"
)

func withServer(t *testing.T, check func(p *memnet.Listener)) {
	synctest.Test(t, func(t *testing.T) {
		p := memnet.NewListener()
		console := &Console{Access: Access{AllowAnonymous: true}}
		console.Open(ConsoleNode{Page: naming("page"), API: http.HandlerFunc(longPoll)})
		server := Serve(p, nil, console.Mount(Handler(func() error { return nil }, NewMetrics("1.2.3", "abc"), true), time.Now), slog.New(slog.DiscardHandler))
		check(p)
		if err := server.Close(); err != nil {
			t.Error(err)
		}
	})
}

// longPoll responds just before the console's timeout.
func longPoll(w http.ResponseWriter, r *http.Request) {
	select {
	case <-time.After(consoleTimeout - time.Second):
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
	send := func(text string) func(net.Conn) {
		return func(c net.Conn) { _, _ = io.WriteString(c, text) }
	}
	for name, flood := range map[string]struct {
		begin        func(net.Conn)
		sparesOthers bool
	}{
		"silent":            {func(net.Conn) {}, true},
		"incomplete header": {send(request), true},
		"missing body":      {send(request + "Content-Length: 1\r\n\r\n"), true},
		"unread response":   {send(request + "\r\n"), true},
		"idle":              {func(c net.Conn) { getReadyz(t, c) }, false},
	} {
		t.Log(name)
		withServer(t, func(p *memnet.Listener) {
			scraper := p.Dial()
			getReadyz(t, scraper)
			var conns []net.Conn
			grow := func(count int) {
				for range count {
					synctest.Wait()
					conns = append(conns, p.Dial())
					flood.begin(conns[len(conns)-1])
				}
				synctest.Wait()
			}
			grow(2 * connectionsMax)
			probes := []net.Conn{p.Dial()}
			grow(connectionsMax / 4) // before the probe has sent its request
			if flood.sparesOthers {
				probes = append(probes, scraper)
			}
			for _, c := range probes {
				if status := getReadyz(t, c); status != http.StatusOK {
					t.Errorf("status = %d, want 200", status)
				}
			}
			for _, c := range conns[:len(conns)-connectionsMax+len(probes)] {
				mustCloseWithin(t, c, 0)
			}
		})
	}
}

func TestConsoleAndProbesDoNotCloseEachOther(t *testing.T) {
	withServer(t, func(p *memnet.Listener) {
		open := func(path string) net.Conn {
			c := p.Dial()
			if sendGet(t, c, path); path != "/v1/poll" {
				readStatus(t, c)
			}
			synctest.Wait()
			return c
		}
		scraper, poll, oldestTab := open("/readyz"), open("/v1/poll"), open("/")
		for range 2 * consoleConnectionsMax {
			open("/")
		}
		mustCloseWithin(t, oldestTab, 0)
		getReadyz(t, scraper)

		tab := open("/")
		for range 2 * connectionsMax {
			open("/readyz")
			sendGet(t, p.Dial(), "/readyz") // never reads the response
		}
		sendGet(t, tab, "/")
		if page, polled := readStatus(t, tab), readStatus(t, poll); page != http.StatusOK || polled != http.StatusOK {
			t.Errorf("status of the page = %d, of the long poll = %d; want 200", page, polled)
		}
	})
}

func TestIdleAndSlowConnectionsTimeOut(t *testing.T) {
	withServer(t, func(p *memnet.Listener) {
		idle := p.Dial()
		getReadyz(t, idle)
		mustCloseWithin(t, idle, idleTimeout)
		mustCloseWithin(t, p.Dial(), requestTimeout)
		slow := p.Dial()
		for range 3 { // trickling bytes does not extend the timeout
			<-time.After(requestTimeout / 4)
			if _, err := io.WriteString(slow, "G"); err != nil {
				t.Fatal(err)
			}
		}
		mustCloseWithin(t, slow, requestTimeout/4)
	})
}

func TestOversizedHeaderIsRejected(t *testing.T) {
	withServer(t, func(p *memnet.Listener) {
		c := p.Dial()
		go func() {
			// The server stops reading partway and closes the connection.
			_, _ = io.WriteString(c, "GET /readyz HTTP/1.1\r\nHost: h\r\nX: "+strings.Repeat("x", 2*headerBytesMax)+"\r\n\r\n")
		}()
		response, err := http.ReadResponse(bufio.NewReader(c), nil)
		if err != nil || response.StatusCode != http.StatusRequestHeaderFieldsTooLarge {
			t.Errorf("%v, %v", response, err)
		}
		mustCloseWithin(t, c, time.Second)
	})
}
