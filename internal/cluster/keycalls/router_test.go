package keycalls

import (
	"bytes"
	"math"
	"reflect"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/oncemq/oncemq/internal/base/fields"
	"github.com/oncemq/oncemq/internal/cluster/leadercall"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/keyround"
	"github.com/oncemq/oncemq/internal/replication/keyrules"
	"github.com/oncemq/oncemq/internal/storage/keyindex"
	"github.com/oncemq/oncemq/internal/testutil/callnet"
)

var (
	topic = [16]byte{1}
	query = keyround.Query{
		From: 7, Agreement: keyrules.Agreement{By: keyrules.ByHeader, Header: "id", IgnoreCase: true, Partitions: 8},
		Keys: [][]byte{[]byte("a"), []byte("bc")},
	}
	all = []int32{0, 1, 2, 3, 4, 5}
)

func replyOf(partition int32) keyround.Reply {
	return keyround.Reply{OK: true, Findings: []keyround.Finding{
		{Key: 0, State: keyround.Busy}, {Key: 1, State: keyround.Stored, Offset: batch.Offset(partition), Checksum: 9},
	}}
}

type link = callnet.Link

// cluster is three nodes, which lead the partitions in turn.
type cluster struct {
	*callnet.Net
	t       *testing.T
	routers [4]*Router

	mu   sync.Mutex
	hung map[int32]bool // by partition
	late []func()       // the replies of the hung partitions
}

func run(t *testing.T, test func(*cluster)) {
	synctest.Test(t, func(t *testing.T) {
		c := &cluster{Net: callnet.New(t), t: t, hung: map[int32]bool{}}
		for _, partition := range all {
			c.lead(partition, partition%3+1, 1)
		}
		for id := int32(1); id <= 3; id++ {
			c.open(id, 1)
		}
		test(c)
		if open := c.routers[1].openCalls(); len(open) > 0 {
			t.Errorf("%d calls are still open", len(open))
		}
	})
}

func (c *cluster) lead(partition, node int32, term batch.Term) {
	c.Lead(metadata.PartitionID{Topic: topic, Partition: partition}, node, term)
}

// open gives a node a new process.
func (c *cluster) open(node int32, firstID uint64) {
	c.routers[node] = newRouter(c.Net, node, firstID, func(id [16]byte, partition int32, q keyround.Query, done func(keyround.Reply)) {
		if id != topic || partition%3+1 != node || !reflect.DeepEqual(q, query) {
			c.t.Errorf("node %d got %+v for partition %d of %x", node, q, partition, id)
		}
		if !c.hung[partition] {
			done(replyOf(partition))
			return
		}

		c.mu.Lock()
		defer c.mu.Unlock()
		c.late = append(c.late, func() { done(replyOf(partition)) })
	})
}

func newRouter(net *callnet.Net, node int32, firstID uint64, checkKeys Checker) *Router {
	hub := leadercall.NewHub()
	n := net.Connect(node, hub)
	hub.Attach(n, n, firstID)
	return New(hub, checkKeys)
}

// fromNode2 passes a message to a Router, as if node 2 had sent it.
func fromNode2(r *Router, message []byte) error {
	return r.hub.Receive(2, uint8(leadercall.Keys), message)
}

// ask starts a call from node 1. The result waits for its end, and checks how long it took and which
// partitions have not replied.
func (c *cluster) ask(to ...int32) (want func(took time.Duration, failed ...int32)) {
	var replies []keyround.Reply
	began, ended := time.Now(), make(chan struct{})
	c.routers[1].Query(topic, query, to, func(r []keyround.Reply) {
		replies = r
		close(ended)
	})
	return func(took time.Duration, failed ...int32) {
		c.t.Helper()
		if <-ended; time.Since(began) != took {
			c.t.Errorf("the call took %v, want %v", time.Since(began), took)
		}
		for i, partition := range to {
			want := replyOf(partition)
			if slices.Contains(failed, partition) {
				want = keyround.Reply{}
			}
			if !reflect.DeepEqual(replies[i], want) {
				c.t.Errorf("reply of partition %d = %+v, want %+v", partition, replies[i], want)
			}
		}
	}
}

func TestEachOtherNodeGetsOneQuery(t *testing.T) {
	run(t, func(c *cluster) {
		c.ask()(0)
		c.ask(all...)(0)
		sent := map[link]int{}
		for _, m := range c.Sent() {
			sent[m.Link]++
		}
		if want := (map[link]int{{1, 2}: 1, {1, 3}: 1, {2, 1}: 2, {3, 1}: 2}); !reflect.DeepEqual(sent, want) {
			c.t.Errorf("messages = %v, want %v", sent, want)
		}
	})
}

func TestHungPartitionsCostOthersNothing(t *testing.T) {
	run(t, func(c *cluster) {
		c.hung[0], c.hung[1] = true, true
		var stuck []func(time.Duration, ...int32)
		for range 200 {
			stuck = append(stuck, c.ask(all...))
		}
		c.ask(2, 3, 4, 5)(0)
		for _, want := range stuck {
			want(keyround.Timeout, 0, 1)
		}
	})
}

func TestLateRepliesCountForNoOtherCall(t *testing.T) {
	run(t, func(c *cluster) {
		c.hung[0], c.hung[1] = true, true
		c.ask(0, 1)(keyround.Timeout, 0, 1)
		late := c.late
		for range 2 { // in the same process, and after a restart
			want := c.ask(0, 1)
			for _, reply := range late {
				reply()
			}
			want(keyround.Timeout, 0, 1)
			c.open(1, 1000)
		}
	})
}

func TestCallToASilentNodeEndsWithItsLeadership(t *testing.T) {
	run(t, func(c *cluster) {
		c.SetSilent(link{1, 2})
		want := c.ask(all...)
		c.lead(1, 3, 2)
		c.lead(4, 2, 2)
		want(checkInterval, 1, 4)
	})
}

func TestUnknownOrUnreachableLeaderFailsAtOnce(t *testing.T) {
	run(t, func(c *cluster) {
		c.lead(3, 0, 0)
		c.ask(all...)(0, 3)
		c.SetDown(link{1, 2}, link{1, 3})
		c.ask(all...)(0, 1, 2, 3, 4, 5)
	})
}

func TestBrokenLinkIsBypassedAndLostMessagesAreRepeated(t *testing.T) {
	for _, l := range []link{{1, 2}, {2, 1}} {
		run(t, func(c *cluster) {
			c.SetDown(l)
			c.ask(all...)(0)
		})
		run(t, func(c *cluster) {
			c.SetSilent(l)
			want := c.ask(all...)
			c.SetSilent()
			want(repeatInterval)
		})
	}
}

func TestCloseEndsAllCalls(t *testing.T) {
	run(t, func(c *cluster) {
		c.hung[1] = true
		want := c.ask(all...)
		c.routers[1].Close()
		want(0, 1)
		c.ask(all...)(0, all...)
	})
}

var (
	route                        = leadercall.Route{Sender: 2, Target: 1}
	queryEnvelope, replyEnvelope = envelope{kindQuery, route, 1}, envelope{kindReply, route, 1}
)

// malformedMessages are from node 2, while node 1 waits for partitions 1 and 2 in its first call.
func malformedMessages() map[string][]byte {
	reply := func(ok bool, findings ...keyround.Finding) []byte {
		return replyMessage{1, keyround.Reply{OK: ok, Findings: findings}}.encode(replyEnvelope)
	}
	ask := func(partitions []int32, keys ...[]byte) []byte {
		return queryMessage{topic, partitions, keyround.Query{Keys: keys}}.encode(queryEnvelope)
	}
	busy := keyround.Finding{State: keyround.Busy}
	return map[string][]byte{
		"key beyond the query":      reply(true, keyround.Finding{Key: 2, State: keyround.Busy}),
		"repeated key":              reply(true, busy, busy),
		"free key":                  reply(true, keyround.Finding{}),
		"unknown state":             reply(true, keyround.Finding{State: keyround.Stored + 1}),
		"negative offset":           reply(true, keyround.Finding{State: keyround.Stored, Offset: -1}),
		"failure with findings":     reply(false, busy),
		"trailing byte":             append(reply(true), 0),
		"partition not asked":       replyMessage{4, replyOf(4)}.encode(replyEnvelope),
		"partition of another node": replyMessage{2, replyOf(2)}.encode(replyEnvelope),
		"unknown kind":              replyMessage{1, replyOf(1)}.encode(envelope{2, route, 1}),
		"relayed twice":             replyMessage{1, replyOf(1)}.encode(envelope{kindReply, leadercall.Route{Sender: 4, Target: 3}, 1}),
		"repeated partition":        ask([]int32{0, 0}),
		"negative partition":        ask([]int32{-1}),
		"too many keys":             ask(nil, make([][]byte, keyround.QueryKeysMax+1)...),
		"too many bytes":            ask(nil, make([]byte, keyround.QueryBytesMax), []byte{0}),
	}
}

var validMessages = [][]byte{queryMessage{topic, []int32{0, 3}, query}.encode(queryEnvelope), replyMessage{1, replyOf(1)}.encode(replyEnvelope)}

func TestMalformedMessagesAreRejected(t *testing.T) {
	run(t, func(c *cluster) {
		c.hung[1], c.hung[2] = true, true
		want := c.ask(1, 2)
		for name, message := range malformedMessages() {
			if fromNode2(c.routers[1], message) == nil {
				c.t.Errorf("%s: accepted", name)
			}
		}
		for _, message := range validMessages {
			for n := range message {
				if fromNode2(c.routers[1], message[:n]) == nil {
					c.t.Errorf("the first %d bytes of %x were accepted", n, message)
				}
			}
		}
		want(keyround.Timeout, 1, 2)
	})
}

func TestMessagesHaveTheDocumentedBytes(t *testing.T) {
	const route = "\x02\x01\x00\x00\x00\x00\x00\x00\x00\x01"
	for i, want := range []string{
		"\x00" + route + string(topic[:]) + "\x07\x08\x01\x01\x02id\x02\x00\x03\x02\x01a\x02bc",
		"\x01" + route + "\x01\x01\x02\x00\x01\x01\x03\x01\x00\x00\x00\x09",
	} {
		if string(validMessages[i]) != want {
			t.Errorf("message = %q, want %q", validMessages[i], want)
		}
	}
}

// A message without a term has the bytes of cluster version 3, and the newer fields only follow them.
func TestFieldsOfClusterVersion4FollowTheOthers(t *testing.T) {
	oldQuery := queryMessage{topic, []int32{0, 3}, query}
	newQuery := oldQuery
	newQuery.Term, newQuery.Revision, newQuery.Met, newQuery.Secret = 7, 1<<32, true, keyrules.SecretID{1, 15: 2}
	newQuery.Fingerprints = slices.Repeat([]keyindex.Fingerprint{{3, 15: 4}}, len(query.Keys))

	oldReply, free := replyMessage{1, replyOf(1)}, replyMessage{1, keyround.Reply{OK: true}}
	stored, unconfirmed := oldReply, free
	stored.Term, stored.ChecksumSecret = 7, keyrules.Secret{1, 31: 2}
	unconfirmed.Term, unconfirmed.Unconfirmed = 7, true

	for _, test := range []struct {
		message  any
		old, new []byte
	}{
		{newQuery, oldQuery.encode(queryEnvelope), newQuery.encode(queryEnvelope)},
		{stored, oldReply.encode(replyEnvelope), stored.encode(replyEnvelope)},
		{unconfirmed, free.encode(replyEnvelope), unconfirmed.encode(replyEnvelope)},
	} {
		if !bytes.HasPrefix(test.new, test.old) {
			t.Errorf("message %x does not start with %x", test.new, test.old)
		}

		var decoded any
		if d := fields.NewReader(test.new); readEnvelope(d).kind == kindQuery {
			decoded = readQuery(d)
		} else {
			decoded = readReply(d)
		}
		if !reflect.DeepEqual(decoded, test.message) {
			t.Errorf("message %+v is decoded as %+v", test.message, decoded)
		}

		for _, invalid := range [][]byte{test.new[:len(test.new)-1], append(test.new, 0), append(test.old, 0, 0)} {
			if _, ok := reencode(invalid); ok {
				t.Errorf("message %x was accepted", invalid)
			}
		}
	}

	stored.Unconfirmed = true
	if _, ok := reencode(stored.encode(replyEnvelope)); ok {
		t.Error("an unconfirmed reply with a stored key was accepted")
	}
}

func TestLargestMessagesFitIntoANotification(t *testing.T) {
	q, r := queryMessage{Query: keyround.Query{Agreement: keyrules.Agreement{Header: string(make([]byte, keyrules.HeaderBytesMax))}}}, replyMessage{}
	for partition := range int32(metadata.PartitionsPerTopicMax) {
		q.partitions = append(q.partitions, partition)
	}
	q.Term, q.Fingerprints = math.MaxUint32, make([]keyindex.Fingerprint, keyround.QueryKeysMax)
	for key := range int32(keyround.QueryKeysMax) {
		q.Keys = append(q.Keys, make([]byte, keyround.QueryBytesMax/keyround.QueryKeysMax))
		r.OK, r.Findings = true, append(r.Findings, keyround.Finding{Key: key, State: keyround.Stored, Offset: math.MaxInt64})
	}
	for _, message := range [][]byte{q.encode(queryEnvelope), r.encode(replyEnvelope)} {
		if again, ok := reencode(message); !ok || !bytes.Equal(again, message) || len(message) > 1<<20 {
			t.Errorf("a message of %d bytes is too large, or does not decode to itself", len(message))
		}
	}
}

func reencode(message []byte) (again []byte, valid bool) {
	d := fields.NewReader(message)
	if e := readEnvelope(d); e.kind == kindQuery {
		again = readQuery(d).encode(e)
	} else {
		again = readReply(d).encode(e)
	}
	return again, d.Done()
}

func FuzzReceive(f *testing.F) {
	for _, message := range validMessages {
		f.Add(message)
	}
	f.Fuzz(func(t *testing.T, message []byte) {
		if once, valid := reencode(message); valid {
			if twice, valid := reencode(once); !valid || !bytes.Equal(once, twice) {
				t.Errorf("%x is encoded as %x, and then as %x", message, once, twice)
			}
		}

		// The node's own messages are all lost, and its partitions cannot be asked.
		net := callnet.New(t)
		net.Lead(metadata.PartitionID{Topic: topic, Partition: 1}, 2, 1)
		r := newRouter(net, 1, 1, func(_ [16]byte, _ int32, _ keyround.Query, done func(keyround.Reply)) { done(keyround.Reply{}) })
		net.SetSilent(link{1, 2})

		replies := make(chan keyround.Reply, 1)
		r.Query(topic, query, []int32{1}, func(all []keyround.Reply) { replies <- all[0] })
		err := fromNode2(r, message)
		r.Close()
		reply := <-replies
		if err != nil && reply.OK || slices.ContainsFunc(reply.Findings, func(f keyround.Finding) bool { return uint(f.Key) >= uint(len(query.Keys)) }) {
			t.Errorf("%x gives the reply %+v and the error %v", message, reply, err)
		}
	})
}
