//go:build integration

package e2e

import (
	"bytes"
	"fmt"
	"net"
	"strconv"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
)

const codeOffsetOutOfRange = 1

// InitProducerId returns a new ID at every version, and rejects an ID without an epoch or vice
// versa.
func TestInitProducerID(t *testing.T) {
	t.Parallel()
	c := dial(t, sharedBroker(t))
	seen := make(map[int64]bool)
	ask := func(version int16, id int64, epoch int16) *kmsg.InitProducerIDResponse {
		t.Helper()
		req := kmsg.NewPtrInitProducerIDRequest()
		req.Version, req.ProducerID, req.ProducerEpoch = version, id, epoch
		a, err := rawclient.Roundtrip[*kmsg.InitProducerIDResponse](c, req)
		if err != nil {
			t.Fatal(err)
		}
		return a
	}
	last := int64(-1)
	for range 20 {
		for version := range int16(6) {
			a := ask(version, -1, -1)
			if a.ErrorCode != 0 || a.ProducerEpoch != 0 || seen[a.ProducerID] || a.ProducerID <= last {
				t.Fatalf("v%d: %+v after ID %d, want a new, higher ID with epoch 0", version, a, last)
			}
			last = a.ProducerID
			seen[last] = true
		}
	}
	for _, epoch := range []int16{0, 3, 32767} { // an epoch bump request gets a new ID
		if a := ask(4, last, epoch); a.ErrorCode != 0 || a.ProducerEpoch != 0 || a.ProducerID <= last {
			t.Errorf("with id %d and epoch %d: %+v, want a new id with epoch 0", last, epoch, a)
		}
	}
	for _, half := range []struct {
		id    int64
		epoch int16
	}{{-1, 0}, {last, -1}} {
		if a := ask(3, half.id, half.epoch); a.ErrorCode != codeInvalidRequest {
			t.Errorf("with id %d and epoch %d: code %d, want %d", half.id, half.epoch, a.ErrorCode, codeInvalidRequest)
		}
	}
}

// Metadata returns the advertised address, finds topics by name and by ID, lists all topics and
// auto-creates topics.
func TestMetadata(t *testing.T) {
	t.Parallel()
	b := sharedBroker(t)
	c := dial(t, b)
	topic := newTopic(t, c, 3)
	ask := func(version int16, create bool, topics ...kmsg.MetadataRequestTopic) *kmsg.MetadataResponse {
		t.Helper()
		req := kmsg.NewPtrMetadataRequest()
		req.Version, req.AllowAutoTopicCreation, req.Topics = version, create, topics
		a, err := rawclient.Roundtrip[*kmsg.MetadataResponse](c, req)
		if err != nil {
			t.Fatal(err)
		}
		return a
	}
	byName := func(name string) kmsg.MetadataRequestTopic {
		topic := kmsg.NewMetadataRequestTopic()
		topic.Topic = &name
		return topic
	}
	host, port, err := net.SplitHostPort(b.Addr())
	if err != nil {
		t.Fatal(err)
	}
	for version := range int16(14) {
		a := ask(version, false, byName(topic.Name))
		if len(a.Brokers) != 1 || a.Brokers[0].Host != host || strconv.Itoa(int(a.Brokers[0].Port)) != port || a.Brokers[0].NodeID < 1 {
			t.Fatalf("v%d: brokers %+v, want one at %s", version, a.Brokers, b.Addr())
		}
		if len(a.Topics) != 1 || a.Topics[0].ErrorCode != 0 || *a.Topics[0].Topic != topic.Name || len(a.Topics[0].Partitions) != 3 {
			t.Fatalf("v%d: topics %+v, want %s with 3 partitions", version, a.Topics, topic.Name)
		}
		for _, p := range a.Topics[0].Partitions {
			if p.ErrorCode != 0 || p.Leader != a.Brokers[0].NodeID || len(p.Replicas) != 1 || len(p.ISR) != 1 {
				t.Errorf("v%d: partition %+v, want leader %d", version, p, a.Brokers[0].NodeID)
			}
		}
		if version >= 10 && a.Topics[0].TopicID != topic.ID {
			t.Errorf("v%d: topic id %x, want %x", version, a.Topics[0].TopicID, topic.ID)
		}
	}
	byID := kmsg.NewMetadataRequestTopic()
	byID.TopicID = topic.ID
	if a := ask(12, false, byID); len(a.Topics) != 1 || a.Topics[0].ErrorCode != 0 || a.Topics[0].Topic == nil || *a.Topics[0].Topic != topic.Name {
		t.Errorf("by id: %+v, want %s", a.Topics, topic.Name)
	}
	byID.TopicID = [16]byte{9}
	if a := ask(12, false, byID); len(a.Topics) != 1 || a.Topics[0].ErrorCode != codeUnknownTopicID {
		t.Errorf("by an unknown id: %+v, want code %d", a.Topics, codeUnknownTopicID)
	}
	if a := ask(12, false); len(a.Topics) == 0 {
		t.Error("null topic list returned no topics, want all")
	}
	name := freshName()
	if a := ask(12, false, byName(name)); len(a.Topics) != 1 || a.Topics[0].ErrorCode != codeUnknownTopic {
		t.Errorf("unknown topic without auto-creation = %+v, want code %d", a.Topics, codeUnknownTopic)
	}
	a := ask(12, true, byName(name))
	if len(a.Topics) != 1 || a.Topics[0].ErrorCode != 0 || len(a.Topics[0].Partitions) != 1 {
		t.Fatalf("auto-created topic = %+v, want one available partition", a.Topics)
	}
	mustStore(t, c, rawclient.Topic{Name: name}, rawclient.Plain([]byte("x")).Bytes(), 0)
}

// A fetch at the end of the log waits, and completes when a record arrives.
func TestLongPollWakesOnProduce(t *testing.T) {
	t.Parallel()
	b := sharedBroker(t)
	c, reader := dial(t, b), dial(t, b)
	topic := newTopic(t, c, 1)
	began := time.Now()
	a, err := reader.Fetch(rawclient.FetchVersion, topic, 0, 0, 50*time.Millisecond)
	if err != nil || a.Code != 0 || len(a.Batches) != 0 {
		t.Fatalf("fetch from an empty log: %+v, %v", a, err)
	}
	if took := time.Since(began); took < 50*time.Millisecond {
		t.Errorf("empty fetch returned after %v, want at least 50ms", took)
	}
	for i := range 20 {
		if err := reader.Send(rawclient.FetchRequest(rawclient.FetchVersion, topic, 0, batch.Offset(i), waitForever)); err != nil {
			t.Fatal(err)
		}
		// A varying number of requests on another connection lets the fetch start waiting.
		for range i {
			if _, _, err := c.Offsets(topic, 0); err != nil {
				t.Fatal(err)
			}
		}
		payload := fmt.Appendf(nil, "wake %d", i)
		mustStore(t, c, topic, rawclient.Plain(payload).Bytes(), batch.Offset(i))
		resp, err := reader.Receive()
		if err != nil {
			t.Fatal(err)
		}
		a, err := rawclient.FetchResultOf(resp)
		if err != nil || a.Code != 0 || len(a.Batches) != 1 || !bytes.Equal(a.Batches[0].Records[0], payload) {
			t.Fatalf("waiting fetch = %+v, %v, want %q", a, err, payload)
		}
	}
}

// Fetch returns whole batches, starting with the one that contains the offset. It respects the byte
// limits but always returns at least one batch.
func TestFetchLimits(t *testing.T) {
	t.Parallel()
	c := dial(t, sharedBroker(t))
	topic := newTopic(t, c, 1)
	const batches, perBatch = 10, 10
	size := 0
	for i := range batches {
		raw := rawclient.Plain(payloads(fmt.Sprintf("batch %d", i), perBatch)...).Bytes()
		size = len(raw)
		mustStore(t, c, topic, raw, batch.Offset(i*perBatch))
	}
	fetch := func(from int64, maxBytes, partitionMaxBytes int32) rawclient.FetchResult {
		t.Helper()
		req := rawclient.FetchRequest(rawclient.FetchVersion, topic, 0, batch.Offset(from), 0)
		req.MaxBytes, req.Topics[0].Partitions[0].PartitionMaxBytes = maxBytes, partitionMaxBytes
		resp, err := rawclient.Roundtrip[*kmsg.FetchResponse](c, req)
		if err != nil {
			t.Fatal(err)
		}
		a, err := rawclient.FetchResultOf(resp)
		if err != nil {
			t.Fatal(err)
		}
		return a
	}
	tests := []struct {
		name                        string
		from                        int64
		maxBytes, partitionMaxBytes int32
		first, count                int // batches
	}{
		{"everything", 0, 1 << 20, 1 << 20, 0, 10},
		{"from the middle of a batch", 35, 1 << 20, 1 << 20, 3, 7},
		{"from the last record of a batch", 39, 1 << 20, 1 << 20, 3, 7},
		{"from the last record", 99, 1 << 20, 1 << 20, 9, 1},
		{"from the end", 100, 1 << 20, 1 << 20, 0, 0},
		{"request limit", 20, int32(3 * size), 1 << 20, 2, 3},
		{"partition limit", 20, 1 << 20, int32(3 * size), 2, 3},
		{"limit below one batch", 20, 1, 1, 2, 1},
		{"zero limit", 20, 0, 0, 2, 1},
	}
	for _, test := range tests {
		a := fetch(test.from, test.maxBytes, test.partitionMaxBytes)
		if a.Code != 0 || a.HighWatermark != batches*perBatch || a.LogStart != 0 || len(a.Batches) != test.count {
			t.Errorf("%s: code %d, high watermark %d, log start %d, %d batches, want 0, 100, 0, %d",
				test.name, a.Code, a.HighWatermark, a.LogStart, len(a.Batches), test.count)
			continue
		}
		if test.count > 0 && a.Batches[0].BaseOffset != batch.Offset(test.first*perBatch) {
			t.Errorf("%s: first offset = %d, want %d", test.name, a.Batches[0].BaseOffset, test.first*perBatch)
		}
	}
	for _, from := range []int64{-1, 101, 1 << 62} {
		if a := fetch(from, 1<<20, 1<<20); a.Code != codeOffsetOutOfRange || len(a.Batches) != 0 {
			t.Errorf("fetch at %d: code %d with %d batches, want %d", from, a.Code, len(a.Batches), codeOffsetOutOfRange)
		}
	}
}

// ListOffsets supports earliest and latest at every version, and timestamps from v1.
func TestListOffsets(t *testing.T) {
	t.Parallel()
	c := dial(t, sharedBroker(t))
	topic := newTopic(t, c, 1)
	mustStore(t, c, topic, rawclient.Plain(payloads("x", 7)...).Bytes(), 0)
	for version := range int16(12) {
		for timestamp, want := range map[int64]int64{-1: 7, -2: 0, 1_700_000_000_000: -1} {
			req := kmsg.NewPtrListOffsetsRequest()
			req.Version, req.ReplicaID = version, -1
			rt, rp := kmsg.NewListOffsetsRequestTopic(), kmsg.NewListOffsetsRequestTopicPartition()
			rt.Topic, rp.Timestamp, rp.MaxNumOffsets = topic.Name, timestamp, 1
			rt.Partitions = append(rt.Partitions, rp)
			req.Topics = append(req.Topics, rt)
			a, err := rawclient.Roundtrip[*kmsg.ListOffsetsResponse](c, req)
			if err != nil {
				t.Fatal(err)
			}
			if len(a.Topics) != 1 || len(a.Topics[0].Partitions) != 1 {
				t.Fatalf("v%d: %+v, want one partition", version, a)
			}
			p := a.Topics[0].Partitions[0]
			if version == 0 {
				p.Offset = -1
				if len(p.OldStyleOffsets) == 1 {
					p.Offset = p.OldStyleOffsets[0]
				}
			}
			code := int16(0)
			if want == -1 && version == 0 {
				code = codeUnsupportedVersion
			}
			if p.ErrorCode != code || p.Offset != want {
				t.Errorf("v%d, timestamp %d: code %d offset %d, want %d and %d", version, timestamp, p.ErrorCode, p.Offset, code, want)
			}
		}
	}
}

// Metadata returns the advertised address, not the listen address.
func TestAdvertisedAddress(t *testing.T) {
	t.Parallel()
	other, err := net.Listen("tcp", "127.0.0.1:0") // the broker connects to its advertised address
	if err != nil {
		t.Fatal(err)
	}
	defer other.Close()
	port := other.Addr().(*net.TCPAddr).Port
	c := dial(t, ownBroker(t, brokerproc.Config{Data: t.TempDir() + "/data", Advertise: fmt.Sprint("localhost:", port)}))
	req := kmsg.NewPtrMetadataRequest()
	req.Version = 12
	a, err := rawclient.Roundtrip[*kmsg.MetadataResponse](c, req)
	if err != nil {
		t.Fatal(err)
	}
	if len(a.Brokers) != 1 || a.Brokers[0].Host != "localhost" || int(a.Brokers[0].Port) != port {
		t.Errorf("brokers %+v, want localhost:%d", a.Brokers, port)
	}
}
