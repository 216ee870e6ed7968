package partition

import (
	"bytes"
	"crypto/rand"
	"encoding/binary"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/keydedup"
	"github.com/oncemq/oncemq/internal/replication/keyrules"
	"github.com/oncemq/oncemq/internal/storage/keyindex"
)

func (h *testHost) RunKeyJob(_ keydedup.Job, job func()) { go job() }

func (h *testHost) KeyMergePause() func() error { return nil }

func (h *testHost) ReplicatesKeyCounts() bool { return true }

func (h *testHost) HashesPayloads() bool { return !h.version3.Load() }

func (h *testHost) DigestKind() keyrules.DigestKind {
	if h.version4.Load() {
		return keyrules.DigestOfPayloads
	}
	return keyrules.DigestOfKeys
}

var testCodecs keyrules.Codecs

func (h *testHost) KeyCodecs() *keyrules.Codecs { return &testCodecs }

func (h *testHost) KeyBudget() *keyindex.Budget {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.keyBudget == nil {
		h.keyBudget = keyindex.NewBudget(512 << 20)
	}
	return h.keyBudget
}

func (h *testHost) NewKeySecret() (s keyrules.Secret) {
	rand.Read(s[:])
	return s
}

func (h *testHost) CountKeys(c keydedup.Counts) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.keyCounts.Duplicates += c.Duplicates
	h.keyCounts.Conflicts += c.Conflicts
	h.keyCounts.Missing += c.Missing
	h.keyCounts.EvictedEarly += c.EvictedEarly
	h.keyCounts.WithoutRecordKey += c.WithoutRecordKey
}

// RunKeyJob implements Host.
func (n *clusterNode) RunKeyJob(kind keydedup.Job, job func()) {
	if n.keyJobs[kind] != nil {
		n.c.T.Errorf("node %d: two key jobs of kind %d at a time", n.ID, kind)
	}
	n.keyJobs[kind] = job
}

func (n *clusterNode) runKeyJobs() (some bool) {
	for kind, job := range n.keyJobs {
		if job != nil && !n.keyJobsHeld[kind] {
			n.keyJobs[kind], some = nil, true
			job()
		}
	}
	return some
}

// compareKeys checks that all replicas have the key state of l, and that none has work left.
func (c *cluster) compareKeys(l *clusterNode) {
	for _, n := range c.nodes {
		if !bytes.Equal(n.p.sm.keys.Applied().AppendTo(nil), l.p.sm.keys.Applied().AppendTo(nil)) {
			c.T.Errorf("nodes %d and %d have different key states", n.ID, l.ID)
		}
		if k := n.p.sm.keys.Load(); k.Queued > 0 || k.HasHead || k.Uncharged != 0 {
			c.T.Errorf("node %d: %+v, want no queued batch, head or uncharged bytes", n.ID, k)
		}
	}
}

// byKey enables dedup.by=key with memtables of a few rows and tags that often match by chance.
func byKey(s *Settings) {
	s.Keys = keyrules.Settings{By: keyrules.ByKey, Header: "id", Window: time.Hour, WindowMin: 15 * time.Minute, KeysMax: 1 << 20}
	s.KeyIndex = keyindex.Options{MemtableRows: 8, TagBits: 2}
}

// keysCluster returns a cluster with byKey and then change, and its leader.
func keysCluster(t *testing.T, change func(*Settings)) (*cluster, *clusterNode) {
	t.Helper()
	c := newCluster(t, 24, func(c *cluster) {
		c.configure = func(s *Settings) {
			if byKey(s); change != nil {
				change(s)
			}
		}
	})
	l := c.leader()
	c.Until("a full ISR", func() bool { return len(l.p.Status().InSync) == 3 })
	return c, l
}

// changeKeys changes the key settings of the given nodes, and of every node that starts later.
func (c *cluster) changeKeys(change func(*keyrules.Settings), nodes ...*clusterNode) {
	settings := testSettings()
	c.configure(settings)
	change(&settings.Keys)
	settings.KeysRevision++
	c.configure = func(s *Settings) { *s = *settings }
	for _, n := range nodes {
		n.p.ApplyConfig(func() *Settings { return settings })
	}
}

// recordsOf returns a batch of records such as "a=1 x/b=2 =3". The second has the header id=x, and
// the third an empty key. "x,y/b=2" has that header twice. An id of -1 makes the batch anonymous.
func recordsOf(id batch.ProducerID, first batch.Sequence, records string) []byte {
	field := func(b []byte, s string) []byte { return append(binary.AppendVarint(b, int64(len(s))), s...) }
	var payload []byte
	words := strings.Fields(records)
	for i, word := range words {
		header, key, value := splitWord(word)
		body := field(field(binary.AppendVarint([]byte{0, 0}, int64(i)), key), value)
		ids := strings.FieldsFunc(header, func(r rune) bool { return r == ',' })
		body = binary.AppendVarint(body, int64(len(ids)))
		for _, id := range ids {
			body = field(field(body, "id"), id)
		}
		payload = field(payload, string(body))
	}
	if id < 0 {
		return batchOf(-1, -1, -1, int32(len(words)), payload)
	}
	return batchOf(id, 0, first, int32(len(words)), payload)
}

func splitWord(word string) (header, key, value string) {
	if before, after, found := strings.Cut(word, "/"); found {
		header, word = before, after
	}
	key, value, _ = strings.Cut(word, "=")
	return header, key, value
}

// numbered returns the records "k<from>=v" to "k<to-1>=v".
func numbered(from, to int) string {
	var b strings.Builder
	for i := from; i < to; i++ {
		fmt.Fprintf(&b, "k%d=v ", i)
	}
	return b.String()
}

// submitKeyed submits a copy of b with the keys that a connection would extract.
func (n *clusterNode) submitKeyed(b []byte, acks int16) *pending {
	p := newPending()
	p.batch = bytes.Clone(b)
	s := &Submission{Batch: p.batch, Acks: acks, Done: p}
	s.Header, _ = batch.CheckProduce(b)
	if scheme := n.p.Status().KeyScheme; scheme != nil {
		keys, err := scheme.ExtractBatch(&testCodecs, b, s.Header)
		must(n.c.T, err)
		s.Keys = &keys
	}
	must(n.c.T, n.p.Submit(s))
	n.c.open = append(n.c.open, p)
	return p
}

// send submits anonymous records with acks=all and waits for the response.
func (n *clusterNode) send(records string) Ack {
	n.c.T.Helper()
	p := n.submitKeyed(recordsOf(-1, 0, records), -1)
	n.c.Until("a response", p.ended)
	return p.ack
}

func wantAck(t testing.TB, a Ack, base batch.Offset, duplicates int32) {
	t.Helper()
	if a.Err != nil || a.Base != base || a.Duplicates != duplicates {
		t.Fatalf("ack = %+v, want base %d and %d duplicates", a, base, duplicates)
	}
}

func wantAckError(t testing.TB, p *pending, want error) {
	t.Helper()
	if !p.ended() || !errors.Is(p.ack.Err, want) {
		t.Fatalf("ended = %v, ack = %+v; want %v", p.ended(), p.ack, want)
	}
}

func wantWaiting(t testing.TB, submissions ...*pending) {
	t.Helper()
	for i, p := range submissions {
		if p.ended() {
			t.Fatalf("submission %d has the response %+v, want none yet", i, p.ack)
		}
	}
}

// The limits of package keydedup that these tests reach.
const (
	probeInterval     = 50 * time.Millisecond
	flushRetryDelay   = time.Second
	maxPeekedLookups  = 16 << 10
	maxUnchargedBytes = 32 << 20
	maxOverflowKeys   = 4 * keyrules.MaxKeysPerBatch
	keyBytes          = 96
)
