//go:build integration

package e2e

import (
	"bytes"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
	"github.com/oncemq/oncemq/internal/testutil/ostest"
	"github.com/oncemq/oncemq/internal/testutil/rawtest"
	"github.com/oncemq/oncemq/internal/testutil/testcert"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
)

const sendfileBytes = "oncemq_fetched_sendfile_bytes_total"

// storeNoise stores batches of one random record each and returns their total size in bytes.
func storeNoise(t testing.TB, c *rawclient.Client, topic rawclient.Topic, partition int32, batches, size int) (stored int) {
	t.Helper()
	noise, value := rand.NewChaCha8([32]byte{byte(partition)}), make([]byte, size)
	for range batches {
		_, _ = noise.Read(value)
		raw := rawclient.Plain(value).Bytes()
		noError(t, c.Send(rawclient.ProduceRequest(rawclient.ProduceVersion, topic, partition, raw)))
		noError(t, rawtest.ReceiveStored(c))
		stored += len(raw)
	}
	return stored
}

// fetchOfAll builds a request for all data in the first partitions of a topic.
func fetchOfAll(version int16, topic rawclient.Topic, partitions int) *kmsg.FetchRequest {
	req := rawclient.FetchRequest(version, topic, 0, 0, 0)
	req.MaxBytes = 50 << 20
	asked := slices.Repeat(req.Topics[0].Partitions, partitions)
	for i := range asked {
		asked[i].Partition, asked[i].PartitionMaxBytes = int32(i), req.MaxBytes
	}
	req.Topics[0].Partitions = asked
	return req
}

// At every Fetch version, a response sent with sendfile is byte-identical to the one that a
// restarted broker reads and verifies. The data spans several segments and includes small, empty
// and unknown partitions.
func TestSendfileResponseMatchesReadResponse(t *testing.T) {
	t.Parallel()
	b := ownBroker(t, brokerproc.Config{Data: t.TempDir(), Set: []string{"log.segment.bytes=1048576"}})
	c := dial(t, b)
	topic := newTopic(t, c, 4)
	large := storeNoise(t, c, topic, 0, 30, 100_000) + storeNoise(t, c, topic, 3, 1, 70_000)
	storeNoise(t, c, topic, 1, 3, 100)
	responses := func(b *brokerproc.Broker, wantSent int) (all [][]byte) {
		c := dial(t, b)
		for version := int16(4); version <= 17; version++ {
			frame, _ := c.Frame(fetchOfAll(version, topic, 5))
			noError(t, c.SendRaw(frame))
			resp, err := c.ReceiveFrame()
			noError(t, err)
			all = append(all, bytes.Clone(resp))
		}
		sent, records := int(brokerMetric(t, b, sendfileBytes)), int(brokerMetric(t, b, "oncemq_fetched_records_total"))
		if sent != wantSent*len(all) || records != 34*len(all) {
			t.Errorf("%d responses had %d records and %d sendfile bytes, want 34 and %d each", len(all), records, sent, wantSent)
		}
		return all
	}
	sent := responses(b, large)
	terminate(t, b)
	if read := responses(ownBroker(t, b.Config()), 0); !slices.EqualFunc(sent, read, bytes.Equal) {
		t.Error("sendfile and read responses differ")
	}
}

// Small batches with idempotency keys lie between frames, and are copied around them. Each batch
// repeats a key, whose unused offset must not count as a record.
func TestFreshBatchesBetweenFramesMatchReadResponse(t *testing.T) {
	t.Parallel()
	b := ownBroker(t, brokerproc.Config{Data: t.TempDir()})
	c := dial(t, b)
	topic := newKeyedTopic(t, c)
	const records = 15_000
	for first := 0; first < records; first += 100 {
		raw := keyed(numberedKeys(first, first+100) + "n0")
		noError(t, c.Send(rawclient.ProduceRequest(rawclient.ProduceVersion, topic, 0, raw)))
		noError(t, rawtest.ReceiveStored(c))
	}

	response := func(b *brokerproc.Broker) []byte {
		resp, err := rawclient.Roundtrip[*kmsg.FetchResponse](dial(t, b), fetchOfAll(12, topic, 1))
		noError(t, err)
		if counted := brokerMetric(t, b, "oncemq_fetched_records_total"); counted != records {
			t.Errorf("the broker counted %v fetched records, want %d", counted, records)
		}
		return resp.Topics[0].Partitions[0].RecordBatches
	}
	fresh := response(b)
	terminate(t, b)
	if read := response(ownBroker(t, b.Config())); !bytes.Equal(fresh, read) || len(read) <= 256<<10 {
		t.Errorf("responses of %d and %d bytes, want equal ones of more than one chunk", len(fresh), len(read))
	}
}

// TLS reads fresh batches in chunks while it sends them, and its client gets the same bytes.
func TestTLSResponseMatchesSendfileResponse(t *testing.T) {
	t.Parallel()
	address := freeAddr(t)
	ca := testcert.NewCA()
	cert, key := ca.Server().Write(t.TempDir(), "server")
	b := ownBroker(t, brokerproc.Config{Data: t.TempDir(), Set: []string{"log.segment.bytes=1048576"}, Args: []string{
		"--listener=tls.listen=" + address, "--listener=tls.tls-cert=" + cert, "--listener=tls.tls-key=" + key,
	}})
	c := dial(t, b)
	topic := newTopic(t, c, 3)
	large := storeNoise(t, c, topic, 0, 15, 100_000) + storeNoise(t, c, topic, 2, 1, 70_000)
	storeNoise(t, c, topic, 1, 3, 100)
	conn, err := tls.Dial("tcp", address, ca.ClientConfig())
	noError(t, err)
	defer conn.Close()
	frame, _ := c.Frame(fetchOfAll(12, topic, 3))
	var responses [2][]byte
	for i, client := range []*rawclient.Client{c, rawclient.New(conn, rawclient.Options{Timeout: time.Minute})} {
		noError(t, client.SendRaw(frame))
		responses[i], err = client.ReceiveFrame()
		noError(t, err)
	}
	if sent := int(brokerMetric(t, b, sendfileBytes)); !bytes.Equal(responses[0], responses[1]) || sent != large {
		t.Errorf("responses of %d and %d bytes, %d with sendfile; want equal ones, and %d", len(responses[0]), len(responses[1]), sent, large)
	}
}

// largeSegments returns the broker's segment files larger than 64 KiB.
func largeSegments(t *testing.T, b *brokerproc.Broker) (names []string) {
	t.Helper()
	noError(t, filepath.Walk(b.Config().Data, func(name string, info os.FileInfo, err error) error {
		if err == nil && filepath.Ext(name) == ".log" && info.Size() > 64<<10 {
			names = append(names, name)
		}
		return nil // files may be deleted during the walk
	}))
	return names
}

// A client that stalls mid-response does not block segment deletion. It gets the full response if
// it resumes in time, and otherwise a closed connection, but never wrong bytes.
func TestStalledSendfileDoesNotBlockDeletion(t *testing.T) {
	t.Parallel()
	b := ownBroker(t, brokerproc.Config{Data: t.TempDir()})
	c := dial(t, b)
	topic := newTopic(t, c, 1)
	stored := storeNoise(t, c, topic, 0, 30, 1_000_000) // more than the socket buffers hold
	frame, _ := c.Frame(fetchOfAll(12, topic, 1))
	fetch := func(meanwhile func()) ([]byte, error) {
		conn, err := net.Dial("tcp", b.Addr())
		noError(t, err)
		defer conn.Close()
		_, err = conn.Write(frame)
		noError(t, errors.Join(err, conn.SetDeadline(time.Now().Add(waitTimeout))))
		_, err = io.ReadFull(conn, make([]byte, 4))
		noError(t, err)
		meanwhile()
		resp := make([]byte, stored)
		n, err := io.ReadFull(conn, resp)
		return resp[:n], err
	}
	whole, err := fetch(func() { newTopic(t, c, 1) })
	noError(t, err)
	part, err := fetch(func() {
		noError(t, c.DeleteTopic(topic.Name))
		eventually(t, func() (bool, string) { return len(largeSegments(t, b)) == 0, "segment is not deleted" })
	})
	if !errors.Is(err, io.ErrUnexpectedEOF) && !errors.Is(err, io.EOF) || !bytes.HasPrefix(whole, part) {
		t.Errorf("after the deletion: read %d bytes (correct prefix: %v), then %v, want EOF", len(part), bytes.HasPrefix(whole, part), err)
	}
}

// A recent batch whose header does not match the index is not sent.
func TestSendfileVerifiesBatchHeader(t *testing.T) {
	t.Parallel()
	b := ownBroker(t, brokerproc.Config{Data: t.TempDir()})
	c := dial(t, b)
	topic := newTopic(t, c, 1)
	stored := storeNoise(t, c, topic, 0, 1, 100_000)
	name := largeSegments(t, b)[0]
	content := ostest.Read(t, name)
	content[len(content)-stored+rawclient.FieldBaseOffset+7]++
	noError(t, os.WriteFile(name, content, 0))
	if a, err := c.Fetch(rawclient.FetchVersion, topic, 0, 0, 0); err != nil || a.Code != 56 {
		t.Errorf("fetch = code %d, %v, want KAFKA_STORAGE_ERROR", a.Code, err)
	}
}

// BenchmarkFetch reads 256 MiB in 64 KiB batches, both freshly written and after a restart. Keep
// each run under 30 s, so that the fresh batches stay eligible for sendfile.
func BenchmarkFetch(b *testing.B) {
	for _, way := range []string{"sendfile", "read"} {
		for _, batches := range []int{1, 16} {
			b.Run(fmt.Sprintf("%s/%dKiB", way, 64*batches), func(b *testing.B) { benchmarkFetch(b, way == "read", batches) })
		}
	}
}

func benchmarkFetch(b *testing.B, restart bool, batches int) {
	start := func(cfg brokerproc.Config) (*brokerproc.Broker, *rawclient.Client) {
		broker, err := launch(cfg)
		noError(b, err)
		b.Cleanup(func() { noError(b, broker.Kill()) })
		c, err := rawclient.Dial(broker.Addr(), rawclient.Options{})
		noError(b, err)
		b.Cleanup(func() { noError(b, c.Close()) })
		return broker, c
	}
	const all = 4096
	broker, c := start(brokerproc.Config{Data: b.TempDir()})
	topic, err := rawtest.CreateTopic(c, "fetched", 1)
	noError(b, err)
	size := storeNoise(b, c, topic, 0, all, 64<<10) / all * batches
	if restart {
		noError(b, broker.Kill())
		broker, c = start(broker.Config())
	}
	b.SetBytes(int64(size))
	before := brokerMetric(b, broker, "process_cpu_seconds_total")
	for from := 0; b.Loop(); from = (from + batches) % all {
		req := rawclient.FetchRequest(rawclient.FetchVersion, topic, 0, batch.Offset(from), 0)
		req.MaxBytes = int32(size)
		_, err := rawclient.Roundtrip[*kmsg.FetchResponse](c, req)
		noError(b, err)
	}
	b.ReportMetric((brokerMetric(b, broker, "process_cpu_seconds_total")-before)/brokerMetric(b, broker, "oncemq_fetched_bytes_total")*(1<<30), "broker-s/GiB")
}
