package server_test

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/record"
	"github.com/oncemq/oncemq/internal/replication/partition"
	"github.com/oncemq/oncemq/internal/server"
	"github.com/oncemq/oncemq/internal/testutil/codectest"
	"github.com/oncemq/oncemq/internal/testutil/fakenode"
	"github.com/oncemq/oncemq/internal/testutil/kafkatest"
	"github.com/oncemq/oncemq/internal/testutil/servertest"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
)

func produceBatch(c *kafkatest.Client, b []byte) (code int16, message string) {
	resp := kafkatest.Ask[*kmsg.ProduceResponse](c, kafkatest.ProduceOne(9, -1, b))
	return resp.Topics[0].Partitions[0].ErrorCode, kafkatest.ProduceMessage(resp)
}

func enforceCodec(p *fakenode.Partition, codec, maxBytes int) {
	level := []int{0, -1, 0, 9, 3}[codec]
	p.SetStatus(func(s *partition.Status) {
		s.Compression = partition.Compression{Enforced: true, Codec: codec, Level: level, MaxBatchBytes: maxBytes}
	})
}

func TestUnreadableFormatsAreRejected(t *testing.T) {
	node := fakenode.New()
	node.AddTopic("t", 1)
	servertest.Run(t, server.Config{}, node, func(t *testing.T, h *servertest.Harness, c *kafkatest.Client) {
		for _, v := range codectest.Variants() {
			want, stored := int16(87), len(node.At("t", 0).Batches)
			if v.Verdict == codectest.Readable {
				want, stored = 0, stored+1
			}
			if code, message := produceBatch(c, v.Batch()); code != want || len(node.At("t", 0).Batches) != stored {
				t.Errorf("%s is %s, but got code %d %q, want %d", v.Name, v.Verdict, code, message, want)
			}
		}
	})
}

// Old logs have formats that are rejected as new batches. A lookup by time still reads them.
func TestTimeSearchReadsStoredUnreadableFormats(t *testing.T) {
	node := fakenode.New()
	topic := node.AddTopic("t", 1)
	p := node.At("t", 0)
	servertest.Run(t, server.Config{}, node, func(t *testing.T, h *servertest.Harness, c *kafkatest.Client) {
		for i, v := range codectest.Variants() {
			if !slices.Contains([]string{"gzip: two members", "snappy: S2 repeat code", "lz4: two frames"}, v.Name) {
				continue
			}
			b := rawclient.Plain(v.Values...)
			for j := range v.Values {
				b.Times = append(b.Times, int64(100*i+j))
			}
			p.Append(v.Compress(b.Bytes()))
			req := rawclient.ListOffsetsRequest(7, rawclient.Topic{Name: topic.Name}, 0, slices.Max(b.Times))
			got := kafkatest.Ask[*kmsg.ListOffsetsResponse](c, req).Topics[0].Partitions[0]
			if want := int64(p.Status().NextOffset - 1); got.ErrorCode != 0 || got.Offset != want {
				t.Errorf("%s: got offset %d with code %d, want %d", v.Name, got.Offset, got.ErrorCode, want)
			}
		}
	})
}

// Without the check of compressed records, the format is still checked, and so are the records of a
// batch that is recompressed.
func TestChecksThatRemainWithoutCompressedCheck(t *testing.T) {
	node := fakenode.New()
	node.AddTopic("t", 1)
	servertest.Run(t, server.Config{NoCompressedCheck: true}, node, func(t *testing.T, h *servertest.Harness, c *kafkatest.Client) {
		advice := map[string]string{
			"lz4: linked blocks": "use independent blocks", "lz4: two frames": "send exactly one frame",
			"lz4: legacy frame": "one standard frame", "snappy: S2 repeat code": "S2 repeat code",
		}
		for _, v := range codectest.Variants() {
			if want, ok := advice[v.Name]; ok {
				if code, message := produceBatch(c, v.Batch()); code != 87 || !strings.Contains(message, want) {
					t.Errorf("%s: got %d %q, want 87 with %q", v.Name, code, message, want)
				}
			}
		}
		enforceCodec(node.At("t", 0), 0, 1<<20)
		wrong := kafkatest.Plain(2, "")
		wrong[rawclient.BatchHeaderSize+3]++
		if code, message := produceBatch(c, kafkatest.Codec("gzip").Compress(wrong)); code != 87 {
			t.Errorf("malformed record: got %d %q, want 87", code, message)
		}
	})
}

// Recompression changes nothing but the codec. A batch in the topic's codec is stored as sent.
func TestRecompressionKeepsIdentityAndRecords(t *testing.T) {
	node := fakenode.New()
	node.AddTopic("t", 1)
	p := node.At("t", 0)
	b := rawclient.Idempotent(9, 2, 40, []byte("a"), bytes.Repeat([]byte("payment "), 10_000), nil)
	b.Times = []int64{2000, 3000, 1000}
	raw := b.Bytes()
	servertest.Run(t, server.Config{}, node, func(t *testing.T, h *servertest.Harness, c *kafkatest.Client) {
		for to := range 5 {
			enforceCodec(p, to, 1<<20)
			for _, from := range codectest.Codecs {
				sent := from.Compress(raw)
				if code, message := produceBatch(c, sent); code != 0 {
					t.Fatalf("%s to codec %d: got %d %q, want success", from.Name, to, code, message)
				}
				last := p.Batches[len(p.Batches)-1]
				stored := p.Data[last.At:]
				plain, err := record.NewDecompressor(8<<20).Decompress(last.Header, stored[batch.HeaderSize:])
				const fields = rawclient.FieldLastOffsetDelta
				if err != nil || int(last.Header.Attributes) != to || !bytes.Equal(slices.Concat(stored[fields:batch.HeaderSize], plain), raw[fields:]) {
					t.Errorf("%s to codec %d: stored %+v with %d bytes of records, error %v", from.Name, to, last.Header, len(plain), err)
				}
				if int(from.Attributes) == to && !bytes.Equal(stored[rawclient.FieldCRC:], sent[rawclient.FieldCRC:]) {
					t.Errorf("%s: batch in the topic's codec was changed", from.Name)
				}
			}
		}
	})
}

func TestMaxMessageBytesAppliesBeforeAndAfterRecompression(t *testing.T) {
	node := fakenode.New()
	node.AddTopic("t", 1)
	noise := make([]byte, 1000)
	rand.NewChaCha8([32]byte{}).Read(noise)
	zeros, random := rawclient.Plain(make([]byte, 5000)).Bytes(), rawclient.Plain(noise).Bytes()
	gzipped := kafkatest.Codec("gzip").Compress(zeros)
	servertest.Run(t, server.Config{}, node, func(t *testing.T, h *servertest.Harness, c *kafkatest.Client) {
		for name, x := range map[string]struct {
			sent       []byte
			codec, max int
			code       int16
			text       string
		}{
			"at the limit before":    {zeros, 1, len(zeros), 0, ""},
			"too large before":       {zeros, 1, len(zeros) - 1, 10, fmt.Sprintf("got %d", len(zeros))},
			"at the limit after":     {gzipped, 0, len(zeros), 0, ""},
			"too large after":        {gzipped, 0, len(zeros) - 1, 10, "compression.type=uncompressed"},
			"grown by compression":   {random, 3, len(random), 10, "compression.type=lz4"},
			"too large only between": {gzipped, 4, 200, 0, ""},
			"limit below a header":   {gzipped, 0, 0, 10, "at most 0 bytes"},
		} {
			enforceCodec(node.At("t", 0), x.codec, x.max)
			if code, message := produceBatch(c, x.sent); code != x.code || !strings.Contains(message, x.text) {
				t.Errorf("%s: got %d %q, want %d with %q", name, code, message, x.code, x.text)
			}
		}
		synctest.Wait()
		if stored, held := len(node.At("t", 0).Batches), h.Server.Budgets.Recompressed.Reserved(); stored != 3 || held != 0 {
			t.Errorf("%d batches stored and %d bytes reserved, want 3 and 0", stored, held)
		}
	})
}

// A small request that expands beyond the budget is recompressed only as fast as the partitions
// respond, and completely even if its client is gone.
func TestRecompressionWaitsForMemory(t *testing.T) {
	const partitions, size = 10, 100_000
	node := fakenode.New()
	node.AddTopic("t", partitions)
	for i := range int32(partitions) {
		enforceCodec(node.At("t", i), 0, 1<<20)
		node.At("t", i).Hold()
	}
	servertest.Run(t, server.Config{}, node, func(t *testing.T, h *servertest.Harness, c *kafkatest.Client) {
		budget := &h.Server.Budgets.Recompressed
		budget.SetLimit(3 * size) // two buffers
		other := h.Client()
		other.Send(kafkatest.Produce(9, -1, map[string][][]byte{"t": slices.Repeat([][]byte{kafkatest.Zeros(kafkatest.Codec("zstd"), size)}, partitions)}))
		synctest.Wait()
		other.Close()
		for i := range int32(partitions) {
			synctest.Wait()
			if i+2 < partitions && len(node.At("t", i+2).Pending) > 0 {
				t.Fatalf("batch %d was submitted before batch %d was stored", i+2, i)
			}
			node.At("t", i).Finish(1)
		}
		synctest.Wait()
		if held := budget.Reserved() + h.Server.Budgets.Produce.Reserved(); held != 0 {
			t.Errorf("%d bytes still reserved, want 0", held)
		}
	})
}
