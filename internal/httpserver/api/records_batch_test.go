package api_test

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http/httptest"
	"net/netip"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/oncemq/oncemq/internal/security"
	"github.com/oncemq/oncemq/internal/server/request"
)

var anonymous = request.NewHTTPSession(security.Anonymous, netip.MustParseAddr("127.0.0.1"))

// call runs a request without a connection, so there is a response even if ctx ends.
func (c *cluster) call(ctx context.Context, s *request.Session, method, path string, body io.Reader, key string) (o outcome) {
	w, r := httptest.NewRecorder(), httptest.NewRequestWithContext(request.WithSession(ctx, s), method, path, body)
	if r.Header.Set("Content-Type", "application/json"); key != "" {
		r.Header.Set(keyHeader, key)
	}
	if c.api.ServeHTTP(w, r); json.Unmarshal(w.Body.Bytes(), &o) == nil {
		o.status = w.Code
	}
	return o
}

// begin produces a record in the background.
func (c *cluster) begin(ctx context.Context, s *request.Session, topic, body, key string) chan outcome {
	done := make(chan outcome, 1)
	go func() { done <- c.call(ctx, s, "POST", "/v1/topics/"+topic+"/records", strings.NewReader(body), key) }()
	return done
}

// lossyConn loses the response to each request for which lose returns true.
type lossyConn struct {
	net.Conn
	lose func(frame []byte) bool
	lost atomic.Bool
}

func (c *lossyConn) Write(b []byte) (int, error) {
	c.lost.Store(c.lose(b))
	return c.Conn.Write(b)
}

func (c *lossyConn) Read(b []byte) (int, error) {
	if n, err := c.Conn.Read(b); !c.lost.Load() {
		return n, err
	}
	return 0, errBroken
}

// Each value names its caller, and must appear only on that caller's connections.
func TestOnlyRecordsOfOneCallerShareBatches(t *testing.T) {
	const topic, each = "callers", 100
	base := shared(t)
	base.recordTopic(t, topic, [][]int32{{2}}, "dedup.by=header")
	_, err := base.admin.CreateACLs(testContext(t), kadm.NewACLs().Allow("User:one", "User:two").Topics(topic).Operations(kadm.OpWrite).ResourcePatternType(kadm.ACLPatternLiteral))
	must(t, err)
	name := func(s *request.Session) string { return fmt.Sprint("from ", s.Principal, " ", s.Address) }
	var batches atomic.Int32
	c := base.withDial(t, func(ctx context.Context, s *request.Session, address string) (net.Conn, error) {
		conn, err := base.nodes[0].Dial(ctx, s, address)
		return hookedConn{conn, func(frame []byte) error {
			if all := bytes.Count(frame, []byte("from User:")); all != bytes.Count(frame, []byte(name(s))) {
				t.Errorf("a request %s has another caller's record", name(s))
			} else if all > 0 {
				batches.Add(1)
			}
			return nil
		}}, err
	})
	var outcomes []chan outcome
	for range each {
		for _, s := range []*request.Session{
			request.NewHTTPSession("User:one", anonymous.Address), request.NewHTTPSession("User:two", anonymous.Address),
			request.NewHTTPSession("User:one", netip.IPv6Loopback()),
		} {
			outcomes = append(outcomes, c.begin(t.Context(), s, topic, `{"value":"`+name(s)+`"}`, fmt.Sprint(len(outcomes))))
		}
	}
	for _, done := range outcomes {
		if o := <-done; o.status != 200 || o.Duplicate {
			t.Errorf("outcome = %+v, want a new record", o)
		}
	}
	if n := int(batches.Load()); n < 3 || n >= len(outcomes) { // each caller needs one, or the hook is blind
		t.Errorf("%d records took %d batches", len(outcomes), batches.Load())
	}
}
