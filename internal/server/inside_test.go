package server

import (
	"encoding/binary"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/verify/rawclient"
)

func codec(name string) rawclient.Codec {
	return rawclient.Codecs[slices.IndexFunc(rawclient.Codecs, func(c rawclient.Codec) bool { return c.Name == name })]
}

// bomb is a batch of one record of zeros.
func bomb(c rawclient.Codec, size int) []byte {
	return c.Compress(rawclient.Plain(make([]byte, size)).Bytes())
}

// Whatever the codec, a wrong record is refused with its number, nothing of its batch is stored, and what is right is stored
// as it came.
func TestRecordsInside(t *testing.T) {
	right := rawclient.Plain([]byte("a"), []byte("b"), []byte("c"))
	wrong := right.Bytes()
	wrong[rawclient.BatchHeaderSize+8*2+3]++ // the offset delta of the last record
	node := newFakeNode()
	node.AddTopic("t", 1)
	served(t, Config{}, node, func(t *testing.T, h *harness, c *client) {
		for _, codec := range rawclient.Codecs {
			p := node.At("t", 0)
			next := p.Status().NextOffset
			resp := ask[*kmsg.ProduceResponse](c, one(9, -1, codec.Compress(wrong)))
			if answer := resp.Topics[0].Partitions[0]; answer.ErrorCode != 87 || message(resp) != "record 2 of 3: expected offset delta 2, got -3" {
				t.Errorf("%s: %d %s", codec.Name, answer.ErrorCode, message(resp))
			}
			if p.Status().NextOffset != next {
				t.Errorf("%s: stored", codec.Name)
			}
			sent := codec.Compress(right.Bytes())
			if resp := ask[*kmsg.ProduceResponse](c, one(9, -1, slices.Clone(sent))); resp.Topics[0].Partitions[0].ErrorCode != 0 {
				t.Errorf("%s: %s", codec.Name, message(resp))
			}
			if !strings.HasSuffix(string(p.Data), string(sent[batch.HeaderSize-40:])) {
				t.Errorf("%s: not stored as it was sent", codec.Name)
			}
		}
	})
}

// A batch that inflates without end is refused; one that is only unusual is not.
func TestBombIsRefused(t *testing.T) {
	node := newFakeNode()
	node.AddTopic("t", 1)
	served(t, Config{}, node, func(t *testing.T, h *harness, c *client) {
		for _, name := range []string{"gzip", "zstd"} {
			if resp := ask[*kmsg.ProduceResponse](c, one(9, -1, bomb(codec(name), inflatedMost))); resp.Topics[0].Partitions[0].ErrorCode != 87 ||
				!strings.Contains(message(resp), "more than 134217728 bytes") {
				t.Errorf("%s: a bomb: %s", name, message(resp))
			}
			if resp := ask[*kmsg.ProduceResponse](c, one(9, -1, bomb(codec(name), 2*inflatedUsually))); resp.Topics[0].Partitions[0].ErrorCode != 0 {
				t.Errorf("%s: 16 MiB of zeros: %s", name, message(resp))
			}
		}
	})
}

// Only compressed batches of trusted producers are not looked into.
func TestTrustedProducers(t *testing.T) {
	node := newFakeNode()
	node.AddTopic("t", 1)
	served(t, Config{NoCompressedCheck: true}, node, func(t *testing.T, h *harness, c *client) {
		wrong := plain(2, "")
		wrong[rawclient.BatchHeaderSize+3]++
		wantAnswers(t, ask[*kmsg.ProduceResponse](c, one(9, -1, codec("gzip").Compress(wrong))), "0:0@0,0")
		wantAnswers(t, ask[*kmsg.ProduceResponse](c, one(9, -1, seal(wrong))), "0:87@-1,0")
	})
}

// A largest timestamp that is not that of the records is corrected, and the batch is whole with it.
func TestLargestTimestampIsCorrected(t *testing.T) {
	node := newFakeNode()
	node.AddTopic("t", 1)
	served(t, Config{}, node, func(t *testing.T, h *harness, c *client) {
		for i, codec := range rawclient.Codecs {
			b := rawclient.Plain([]byte("a"), []byte("b"), []byte("c"))
			b.Times = []int64{1000, 3000, 2000}
			raw := codec.Compress(b.Bytes())
			binary.BigEndian.PutUint64(raw[rawclient.FieldMaxTimestamp:], uint64([]int64{-1, 1 << 50}[i%2]))
			wantAnswers(t, ask[*kmsg.ProduceResponse](c, one(9, -1, seal(raw))), fmt.Sprintf("0:0@%d,0", 3*i))
			p := node.At("t", 0)
			if got := p.Batches[i].Header.MaxTimestamp; got != 3000 {
				t.Errorf("%s: %d is stored", codec.Name, got)
			}
		}
	})
}

// Many connections at once get the same answers as one, and none waits for ever.
func TestInflatersAreShared(t *testing.T) {
	f := newInflaters()
	var group sync.WaitGroup
	for i := range 16 {
		group.Go(func() {
			codec := rawclient.Codecs[1+i%5]
			for size := range 20 {
				raw := bomb(codec, size*i*1000)
				h, _ := batch.ParseHeader(raw)
				if err := f.Decompress(raw, h, func(plain []byte) error {
					if len(plain) < size*i*1000 {
						t.Errorf("%s: %d bytes", codec.Name, len(plain))
					}
					return nil
				}); err != nil {
					t.Error(err)
				}
			}
		})
	}
	group.Wait()
}

func TestLookInsideAllocatesNothing(t *testing.T) {
	var s Server
	raw := plain(100, "x")
	h, _ := batch.ParseHeader(raw)
	if n := testing.AllocsPerRun(10, func() {
		if _, _, err := s.ValidateRecords(raw, h); err != nil {
			t.Fatal(err)
		}
	}); n != 0 {
		t.Errorf("%v allocations", n)
	}
}
