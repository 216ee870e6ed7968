package api_test

import (
	"bytes"
	"context"
	"fmt"
	"net"
	"strings"
	"sync"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/server/request"
)

// The record that holds an idempotency key is written as PARTITION@OFFSET, so "1@0" is in partition
// 1 at offset 0.

// describe returns "new", an error, or the original of a duplicate as PARTITION@OFFSET.
func (o outcome) describe() string {
	switch {
	case o.status != 200 || o.Offset == nil:
		return fmt.Sprint(o.status, " ", o.Error.Message)
	case o.Conflict:
		return fmt.Sprint(o.Partition, "@", *o.Offset, " conflict")
	case o.Duplicate:
		return fmt.Sprint(o.Partition, "@", *o.Offset)
	}
	return "new"
}

// wantOriginal posts a record, and checks the description of its outcome.
func (c *cluster) wantOriginal(t *testing.T, topic, body, key, want string) {
	t.Helper()
	o := outcome{status: 200}
	c.do(t, "POST", "/v1/topics/"+topic+"/records", body, keyHeader, key).want(t, 200, &o)
	if o.describe() != want {
		t.Errorf("%s with key %q: %s, want %s", body, key, o.describe(), want)
	}
}

// withLosses returns an API that loses the first response to each batch for which lose returns
// true.
func (c *cluster) withLosses(t *testing.T, lose func(frame []byte) bool) *cluster {
	var seen sync.Map
	return c.withDial(t, func(ctx context.Context, s *request.Session, address string) (net.Conn, error) {
		conn, err := c.nodes[0].Dial(ctx, s, address)
		return &lossyConn{Conn: conn, lose: func(frame []byte) bool {
			_, again := seen.LoadOrStore(string(frame[12:]), true) // after the correlation ID
			return kmsg.Key(frame[5]) == kmsg.Produce && !again && lose(frame)
		}}, err
	})
}

func TestDuplicateWhoseOriginalIsNotNamedMayBeAConflict(t *testing.T) {
	t.Parallel()
	const topic, unmixedTag = "originals-old", 20306
	c := shared(t).withOldNode2(t, kmsg.Produce, unmixedTag)
	c.recordTopic(t, topic, [][]int32{{2}}, "dedup.by=header", "dedup.conflict=drop")
	c.wantOriginal(t, topic, `{"value":1}`, "a", "new")
	const want = `{"topic":"originals-old","partition":0,"offset":0,"duplicate":true,"conflict_unknown":true}`
	if got := c.do(t, "POST", "/v1/topics/"+topic+"/records", `{"value":2}`, keyHeader, "a").body; string(bytes.TrimSpace(got)) != want {
		t.Errorf("response = %s, want %s", got, want)
	}

	const wantBatch = `{"stored":0,"duplicates":1,"conflicts":null,"conflicts_unknown":1,"failed":0,"results":[` + want + `]}`
	if got := c.do(t, "POST", batchPath(topic), line(0, "a", "3"), "Content-Type", linesType).body; string(bytes.TrimSpace(got)) != wantBatch {
		t.Errorf("response = %s, want %s", got, wantBatch)
	}
}

// All keys are in record headers of another case. With lossy, the first response to each shared
// batch is lost, so its rejection does not prove that nothing was stored.
func TestSharedBatchesInTopicScope(t *testing.T) {
	t.Parallel()
	for _, lossy := range []bool{false, true} {
		topic := fmt.Sprint("scope-shared-", lossy)
		c := shared(t).withLosses(t, func(frame []byte) bool { return lossy && bytes.Count(frame, []byte(keyHeader)) > 1 })
		c.recordTopic(t, topic, oneOnEachNode, "dedup.by=header", "dedup.missing=store", "dedup.conflict=dead-letter")
		for i := range 3 {
			c.wantOriginal(t, topic, fmt.Sprintf(`{"value":1,"partition":%d}`, i), fmt.Sprint("old", i), "new")
		}
		for _, last := range [][2]string{{"", "new"}, {strings.Repeat("k", 1025), "1025 bytes, and dedup.scope=topic allows 1024"}} {
			wants := make(map[chan outcome]string)
			send := func(key string, value int, want string) {
				body := fmt.Sprintf(`{"value":%d,"partition":1,"headers":{%q:%q}}`, value, keyHeader, key)
				wants[c.begin(t.Context(), anonymous, topic, body, "")] = want
			}
			for i := range 6 {
				send(fmt.Sprint("old", i%3), 1, fmt.Sprint(i%3, "@0"))
				send(fmt.Sprint("old", i%3), 2, fmt.Sprint(i%3, "@0 conflict"))
				send(fmt.Sprint(i, last[1]), 1, "new")
				send(last[0], 1, last[1])
			}
			for done, want := range wants {
				if got := (<-done).describe(); !strings.HasSuffix(got, want) {
					t.Errorf("%s: outcome = %s, want %s", topic, got, want)
				}
			}
		}
		if records := c.readAll(t, topic, 1000); len(records) != 3+3*6 {
			t.Errorf("%s has %d records, want 21", topic, len(records))
		}
	}
}

func TestHeaderInAnotherCaseSelectsThePartitionAndIsShown(t *testing.T) {
	t.Parallel()
	const topic = "other-case"
	c := shared(t)
	c.recordTopic(t, topic, oneOnEachNode, "dedup.by=header", "dedup.header=key", "dedup.header.match=ignore-case")
	for i, headers := range []string{`["KEY","a"]`, `["Key","b","kEY","a"]`, `["key","a","KEY","b"]`, `["KEY","a","key",""]`, `["KEY","a","\u212Aey","b"]`} {
		c.wantStored(t, topic, `{"value":1,"headers":`+headers+`}`, 0, i > 0)
	}
	c.wantStored(t, topic, `{"value":1,"headers":["KEY","b"]}`, 0, true, keyHeader, "a")
	if key := c.wantValues(t, topic, "", "1").Records[0].IdempotencyKey; string(key) != "a" {
		t.Errorf("idempotency_key = %q, want a", key)
	}
}

// A batch that was built for exact matching could mix duplicates with records without a key.
func TestHeaderMatchThatChangesDuringARequestIsFollowed(t *testing.T) {
	t.Parallel()
	const topic = "match-changes"
	base := shared(t)
	base.recordTopic(t, topic, [][]int32{{2}}, "dedup.by=header", "dedup.header.match=exact", "dedup.conflict=drop", "dedup.missing=store")
	base.wantOriginal(t, topic, `{"value":1}`, "a", "new")
	change := sync.OnceFunc(func() {
		base.setConfig(t, topic, "dedup.header.match", "ignore-case")
		base.wantHolders(t, topic, "a", "0@0") // brings the leader's metadata up to date
	})
	c := base.withHook(t, func(_ string, key kmsg.Key, _ []byte) error {
		if key == kmsg.Produce {
			change()
		}
		return nil
	})
	c.wantBatch(t, topic, 200, "!0@0 0@1", `{"value":2,"headers":{"Idempotency-Key":"a"}}`+"\n", line(0, "", "3"))
}
