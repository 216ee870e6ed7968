//go:build integration

package broker_test

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/internal/broker"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/record"
	"github.com/oncemq/oncemq/internal/kafka/share"
	"github.com/oncemq/oncemq/internal/storage/vfs/errfs"
)

// The topics have the same max.message.bytes. The first record fills it exactly, and the others fit
// only compressed. The dead letters go to another node.
func TestRecordThatFitsItsTopicFitsItsDeadLetter(t *testing.T) {
	const limit = 200_000
	noise := make([]byte, limit)
	rand.NewChaCha8([32]byte{}).Read(noise)

	for name, row := range map[string]struct {
		settings []string
		codecs   string
	}{
		"producer's codec": {[]string{"dedup.by=header", "dedup.header=letter", "cleanup.policy=delete"}, "[0 1 2 3 4]"},
		"topic's codec":    {[]string{"compression.type=gzip", "cleanup.policy=compact"}, "[1 1 1 1 1]"},
	} {
		t.Run(name, func(t *testing.T) {
			withShareCluster(t, func(t *testing.T, c *shareCluster) {
				c.create(queueTopic, [][]int32{{1}})
				c.create(letterTopic, [][]int32{{2, 3, 1}}, append(row.settings, takesLetters)...)
				c.configureGroup(useLetters, copyRecords)

				key := []byte("key")
				overhead := batch.HeaderSize + len(record.Append(nil, 0, key, noise)) - len(noise)
				records := []*kgo.Record{{Key: key, Value: noise[:limit-overhead]}}
				c.produce(c.kafka, records[0])
				for _, codec := range []kgo.CompressionCodec{kgo.GzipCompression(), kgo.SnappyCompression(), kgo.Lz4Compression(), kgo.ZstdCompression()} {
					r := payment(0, "own", string(bytes.Repeat(noise[:100], limit/20)))
					r.Key = key
					c.produce(c.client(kgo.ProducerBatchCompression(codec), kgo.ProducerBatchMaxBytes(10*limit)), r)
					records = append(records, r)
				}
				c.work(20*time.Second, rejectAll)

				var codecs []uint8
				for i, letter := range c.letters(letterTopic) {
					codecs = append(codecs, letter.Attrs.CompressionType())
					sameKey := headerOf(letter, "idempotency-key") == "own" || headerOf(letter, "oncemq.original.idempotency-key") == "own"
					if !bytes.Equal(letter.Key, key) || !bytes.Equal(letter.Value, records[i].Value) || i > 0 && !sameKey {
						t.Errorf("dead letter %d has the key %q, %d of %d bytes and the headers %q",
							i, letter.Key, len(letter.Value), len(records[i].Value), letter.Headers)
					}
				}
				if got := fmt.Sprint(codecs); got != row.codecs {
					t.Errorf("codecs of the dead letters = %s, want %s", got, row.codecs)
				}
			}, fmt.Sprint("message.max.bytes=", limit))
		})
	}
}

// The record outgrows the usual decompressors, and its dead letter the first buffer for it.
func TestDeadLetterOfAHugeRecordGoesToATopicWithDefaultLimits(t *testing.T) {
	value := make([]byte, record.UsualBytesMax+1)
	rand.NewChaCha8([32]byte{}).Read(value[:3<<20])

	withShareCluster(t, func(t *testing.T, c *shareCluster) {
		c.create(queueTopic, [][]int32{{1}}, "max.message.bytes=4000000")
		c.create(letterTopic, [][]int32{{2}}, takesLetters, "dedup.by=header")
		c.configureGroup(useLetters, copyRecords)
		c.produce(c.client(kgo.ProducerBatchCompression(kgo.Lz4Compression()), kgo.ProducerBatchMaxBytes(20<<20)), &kgo.Record{Value: value})
		c.work(10*time.Second, rejectAll)

		if got := c.letters(letterTopic); len(got) != 1 || !bytes.Equal(got[0].Value, value) {
			t.Errorf("%d dead letters, want one with the record's value", len(got))
		}
	})
}

// holdLargeRecord has node 1 store a record of a size that fits only when compressed, and deliver it.
func (c *shareCluster) holdLargeRecord(size int) *shareSession {
	c.t.Helper()
	queue := c.create(queueTopic, [][]int32{{1}})
	c.configureGroup(useLetters, copyRecords)
	producer := c.client(kgo.ProducerBatchCompression(kgo.Lz4Compression()), kgo.ProducerBatchMaxBytes(20<<20))
	c.produce(producer, &kgo.Record{Value: bytes.Repeat([]byte("x"), size)})

	c.heartbeat("m", 0)
	session := c.session("m", 1, queue)
	session.wantFetch("0-0#1")
	return session
}

// The topic has no dedup.by, and its leader needs longer than the timeout of an ordinary call.
func TestLargeDeadLetterWithASlowCommitIsStoredOnce(t *testing.T) {
	t.Run("direct", func(t *testing.T) { testSlowCommit(t, false) })
	t.Run("relayed", func(t *testing.T) { testSlowCommit(t, true) })
}

func testSlowCommit(t *testing.T, relayed bool) {
	synctest.Test(t, func(t *testing.T) {
		var disk errfs.Faults
		c := &shareCluster{pipeCluster: startOnPipes(t, 3, func(node int, cfg *broker.Config) {
			if node == 2 {
				cfg.FS = errfs.Wrap(cfg.FS, &disk)
			}
		})}
		c.kafka = c.client()
		c.admin = kadm.NewClient(c.kafka)
		c.configureGroup("share.auto.offset.reset=earliest")
		c.create(letterTopic, [][]int32{{2}}, takesLetters)
		session := c.holdLargeRecord(2 << 20)

		if relayed {
			defer c.net.Hold(c.Config(1).PeerListen, c.Config(2).PeerListen)()
			defer c.net.Hold(c.Config(2).PeerListen, c.Config(1).PeerListen)()
			pass(10 * time.Second)
		}

		disk.Set(errfs.Fault{Kinds: []errfs.Kind{errfs.OpSyncData}, Delay: 4 * time.Second})
		session.acknowledge(0, share.Reject)
		pass(15 * time.Second)
		disk.Set()
		pass(15 * time.Second)

		c.wantLetters(letterTopic, "0:xxxxx")
	})
}

// A compacted topic rejects a record without a key, but only after both nodes have decompressed it.
func TestRejectedLargeDeadLetterIsRepeatedAfterAPause(t *testing.T) {
	withShareCluster(t, func(t *testing.T, c *shareCluster) {
		c.create(letterTopic, [][]int32{{2}}, takesLetters, "cleanup.policy=compact")
		c.holdLargeRecord(12<<20).acknowledge(0, share.Reject)
		c.await(c.logs[0].String, "set the topic's cleanup.policy to delete")

		altered, err := c.admin.AlterTopicConfigs(t.Context(), []kadm.AlterConfig{{Name: "cleanup.policy", Value: new("delete")}}, letterTopic)
		c.must(err)
		c.must(altered[0].Err)
		pass(time.Second)
		c.wantLetters(letterTopic, "")

		pass(5 * time.Second)
		c.wantLetters(letterTopic, "0:xxxxx")
	})
}
