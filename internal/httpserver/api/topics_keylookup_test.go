package api_test

import (
	"bytes"
	"context"
	"encoding/binary"
	"fmt"
	"net"
	"net/url"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/kafka/keylookup"
	"github.com/oncemq/oncemq/internal/kafka/wire"
	"github.com/oncemq/oncemq/internal/server/request"
)

// The record that holds an idempotency key is written as PARTITION@OFFSET, so "1@0" is in partition
// 1 at offset 0.

type keyHolders struct {
	Holders  []keylookup.Holder
	Warnings []string
}

func (c *cluster) lookUpKey(t *testing.T, topic, key string) response {
	t.Helper()
	return c.do(t, "GET", "/v1/topics/"+topic+"/idempotency-keys?key="+url.QueryEscape(key), "")
}

// wantHolders checks the holders of a key, each written as PARTITION@OFFSET.
func (c *cluster) wantHolders(t *testing.T, topic, key, want string) (found keyHolders) {
	t.Helper()
	c.lookUpKey(t, topic, key).want(t, 200, &found)
	var got []string
	for _, h := range found.Holders {
		got = append(got, fmt.Sprint(h.Partition, "@", h.Offset))
	}
	if strings.Join(got, " ") != want {
		t.Fatalf("holders of %.20q = %q with warnings %q, want %q", key, got, found.Warnings, want)
	}
	return found
}

func TestKeyLookupInBothScopes(t *testing.T) {
	t.Parallel()
	c := shared(t)
	const key = "\x00\xff+ &é"
	for scope, want := range map[string]string{"partition": "1@1 2@0", "topic": "1@1"} {
		topic, at := "lookup-"+scope, time.Now().Add(-time.Minute)
		c.recordTopic(t, topic, oneOnEachNode, "dedup.by=key", "dedup.scope="+scope, "dedup.window.ms=3600000")
		c.wantHolders(t, topic, key, "")
		c.sendBatches(t, topic, []*kgo.Record{{Partition: 1, Key: []byte("a")}, {Partition: 1, Key: []byte(key), Timestamp: at}, {Partition: 1, Key: []byte("b")}})
		c.sendBatches(t, topic, []*kgo.Record{{Partition: 2, Key: []byte(key)}})
		h := c.wantHolders(t, topic, key, want).Holders[0]
		if h.Timestamp == nil || *h.Timestamp != at.UnixMilli() || (time.Duration(h.RemainingMillis)*time.Millisecond).Round(time.Hour) != time.Hour {
			t.Errorf("holder = %s, want the timestamp %d and about an hour", asJSON(t, h), at.UnixMilli())
		}
		c.wantHolders(t, topic, key[:2], "")

		_, err := c.admin.DeleteRecords(testContext(t), kadm.OffsetsList{{Topic: topic, Partition: 1, At: 2}}.Offsets())
		must(t, err)
		if c.wantHolders(t, topic, key, want).Holders[0].Timestamp != nil || c.wantHolders(t, topic, "b", "1@2").Holders[0].Timestamp == nil {
			t.Error("after trimming into a batch, only the record that is left must have a timestamp")
		}
		c.setConfig(t, topic, "dedup.by", "header")
		c.wantHolders(t, topic, key, "")
	}
}

func TestKeyLookupErrors(t *testing.T) {
	t.Parallel()
	c := shared(t)
	for _, by := range []string{"none", "content"} {
		c.recordTopic(t, "lookup-"+by, [][]int32{{2}}, "dedup.by="+by)
		if message := c.lookUpKey(t, "lookup-"+by, "a").wantError(t, 422, "IDEMPOTENCY_KEY_IGNORED"); !strings.Contains(message, "has dedup.by="+by) {
			t.Errorf("message = %q, want it to name the setting", message)
		}
	}
	c.lookUpKey(t, "lookup-absent", "a").wantError(t, 404, "UNKNOWN_TOPIC_OR_PARTITION")
	c.lookUpKey(t, "lookup-none", "").wantError(t, 400, "INVALID_REQUEST")
	c.lookUpKey(t, "lookup-none", strings.Repeat("k", wire.LookupKeyBytesMax+1)).wantError(t, 400, "INVALID_REQUEST")
}

// tagHidingConn renumbers a tagged field, so that a node skips it.
type tagHidingConn struct {
	net.Conn
	api kmsg.Key
	tag uint64
}

func (c tagHidingConn) Write(frame []byte) (int, error) {
	if at := bytes.LastIndex(frame, binary.AppendUvarint(nil, c.tag)); at >= 0 && kmsg.Key(frame[5]) == c.api {
		frame = bytes.Clone(frame)
		binary.PutUvarint(frame[at:], c.tag+1000)
	}
	return c.Conn.Write(frame)
}

// withOldNode2 returns an API for which node 2 does not know a tagged field.
func (c *cluster) withOldNode2(t *testing.T, api kmsg.Key, tag uint64) *cluster {
	return c.withDial(t, func(ctx context.Context, s *request.Session, address string) (net.Conn, error) {
		conn, err := c.nodes[0].Dial(ctx, s, address)
		if address == request.NodeAddress(2) {
			conn = tagHidingConn{conn, api, tag}
		}
		return conn, err
	})
}

func TestNodeThatIgnoresTheLookupIsAnError(t *testing.T) {
	t.Parallel()
	const topic, keyLookupTag = "lookup-old", 20307
	c := shared(t).withOldNode2(t, kmsg.ListOffsets, keyLookupTag)
	c.recordTopic(t, topic, oneOnEachNode, "dedup.by=key")
	c.wantStored(t, topic, `{"key":"a","value":1,"partition":0}`, 0, false)
	c.wantStored(t, topic, `{"key":"b","value":1,"partition":1}`, 0, false)
	message := c.lookUpKey(t, topic, "b").wantError(t, 501, "UNSUPPORTED_VERSION")
	if warnings := c.wantHolders(t, topic, "a", "0@0").Warnings; len(warnings) != 1 || warnings[0] != message || !strings.Contains(message, "node 2") {
		t.Errorf("error %q and warnings %q, want both to name node 2", message, warnings)
	}
}

// Partition 0 of the old topic has said that it lacks the key, which says nothing about the new one.
func TestKeyLookupStartsOverInARecreatedTopic(t *testing.T) {
	t.Parallel()
	const topic = "lookup-recreated"
	base := shared(t)
	base.recordTopic(t, topic, oneOnEachNode, "dedup.by=key")
	var failed, recreated atomic.Bool
	recreate := sync.OnceFunc(func() {
		_, err := base.admin.DeleteTopic(testContext(t), topic)
		must(t, err)
		base.recordTopic(t, topic, oneOnEachNode, "dedup.by=key")
		base.wantStored(t, topic, `{"key":"a","value":1,"partition":0}`, 0, false)
	})
	base.withHook(t, func(address string, key kmsg.Key, frame []byte) error {
		switch {
		case key == kmsg.ListOffsets && address == request.NodeAddress(2) && !recreated.Load():
			failed.Store(true)
			return errBroken
		case key == kmsg.Metadata && failed.Load() && bytes.Contains(frame, []byte(topic)):
			recreate()
			recreated.Store(true)
		}
		return nil
	}).wantHolders(t, topic, "a", "0@0")
}
