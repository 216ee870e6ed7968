//go:build integration

package nodesim

import (
	"context"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
)

const (
	// usualStalls and frequentStalls are the percentages of requests at which a connection stalls.
	usualStalls    = 5
	frequentStalls = 20
	// heldMax limits the requests on a stalled connection, and abandonedMax the connections whose
	// requests can still arrive.
	heldMax      = 3
	abandonedMax = 4
)

// session is the connections of one client, which stall at random requests. One goroutine at a time
// may use it.
//
// A stalled connection delivers nothing. The client may send further requests on it, but soon
// abandons it and goes on with a new one. The old requests then arrive in order, each just before
// some later request of the same client. A delayed abort can thus arrive in the middle of the next
// transaction, and a delayed batch after the client has restarted.
type session struct {
	cluster *cluster
	d       rng
	name    string // of the client
	topic   string // under which the history lists the delayed requests
	stalls  int    // the percentage of requests at which a connection stalls

	live      map[nodeID]*connection
	abandoned []*connection
}

// connection is a client's connection to a node. It is stalled while it holds requests.
type connection struct {
	*rawclient.Client
	to   nodeID
	held []kmsg.Request
}

func (c *cluster) newSession(d rng, name, topic string) *session {
	return &session{cluster: c, d: d, name: name, topic: topic, stalls: usualStalls, live: map[nodeID]*connection{}}
}

// roundtrip is a transport.
func (s *session) roundtrip(to nodeID, req kmsg.Request) (resp kmsg.Response, sent bool) {
	if len(s.abandoned) > 0 && s.d.chance(35) {
		s.deliverHeld(pick(s.d, s.abandoned...))
	}

	conn := s.connect(to)
	if conn == nil {
		return nil, false
	}

	if len(conn.held) > 0 || s.d.chance(s.stalls) {
		conn.held = append(conn.held, req)
		pause(s.d.between(20*time.Millisecond, 100*time.Millisecond)) // until the client times out
		if len(conn.held) == heldMax || s.d.chance(50) {
			s.abandon(conn)
		}
		return nil, true
	}

	if resp = s.exchange(conn, req); resp == nil {
		s.abandon(conn)
	}
	return resp, true
}

// restart abandons all connections, as the end of the client's process does.
func (s *session) restart() {
	for _, conn := range s.live {
		s.abandon(conn)
	}
}

// connect returns the live connection to a node, or nil if the node is unreachable. Like a Kafka
// client, it waits for the response to ApiVersions before it uses a new connection.
func (s *session) connect(to nodeID) *connection {
	if conn := s.live[to]; conn != nil {
		return conn
	}

	stream, err := (&host{net: s.cluster.net, id: outside}).dial(context.Background(), to.kafkaAddress())
	if err != nil {
		return nil
	}
	conn := &connection{Client: rawclient.New(stream, rawclient.Options{Timeout: clientTimeout}), to: to}
	if s.exchange(conn, &kmsg.ApiVersionsRequest{Version: 2}) == nil {
		conn.Close()
		return nil
	}

	s.live[to] = conn
	return conn
}

// exchange sends a request and returns its response, or nil if none came.
func (s *session) exchange(conn *connection, req kmsg.Request) kmsg.Response {
	if conn.Send(req) != nil {
		return nil
	}
	resp, _ := conn.Receive() // an error leaves no response
	return resp
}

func (s *session) abandon(conn *connection) {
	delete(s.live, conn.to)
	if len(conn.held) == 0 || len(s.abandoned) == abandonedMax {
		conn.Close()
		return
	}
	s.abandoned = append(s.abandoned, conn)
}

// deliverHeld lets the oldest request of an abandoned connection arrive. It mostly leaves the
// request enough time to take effect before the client's next one.
func (s *session) deliverHeld(conn *connection) {
	req := conn.held[0]
	conn.held = conn.held[1:]

	o := &op{kind: delayed, node: conn.to, topic: s.topic, detail: s.name + " " + describeRequest(req), start: s.cluster.now()}
	_ = conn.Send(req) // the request is lost if the node has gone down
	pause(s.d.between(0, 20*latency))
	o.end = s.cluster.now()
	s.cluster.record(func(h *history) { h.ops = append(h.ops, o) })

	if len(conn.held) == 0 {
		conn.Close()
		s.abandoned = slices.DeleteFunc(s.abandoned, func(other *connection) bool { return other == conn })
	}
}

// describeRequest names a request for the reader of a failure.
func describeRequest(req kmsg.Request) string {
	switch end, ok := req.(*kmsg.EndTxnRequest); {
	case !ok:
		return kmsg.NameForKey(req.Key())
	case end.Commit:
		return "EndTxn(commit)"
	}
	return "EndTxn(abort)"
}
