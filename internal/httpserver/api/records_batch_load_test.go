package api_test

import (
	"bytes"
	"fmt"
	"io"
	"net/http"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/internal/tools/localcluster"
)

// recordsInFlight is how many records the HTTP clients together have without a response. The Kafka
// producer keeps its default of 50,000, so that no setting slows it down.
const recordsInFlight = 10_000

// feed sends the same kind of records to a topic with a Kafka producer and over HTTP. Each record
// has its own key, and a JSON object as its value.
type feed struct {
	topic string
	value []byte
	keys  bool // each record has an idempotency key
	next  atomic.Int64
}

// payment returns a JSON object of size bytes, in fields of ordinary length.
func payment(size int) []byte {
	value := []byte(`{"amount":1250,"currency":"EUR"`)
	for i := 0; len(value) < size-50; i++ {
		value = fmt.Appendf(value, `,"field_%02d":"some ordinary text %02d"`, i, i)
	}
	return fmt.Appendf(value, `,"note":"%0*d"}`, size-len(value)-len(`,"note":""}`), 0)
}

func (f *feed) produce(b *testing.B, client *kgo.Client, records int) {
	for range records {
		r := &kgo.Record{Topic: f.topic, Key: strconv.AppendInt(nil, f.next.Add(1), 10), Value: f.value}
		if f.keys {
			r.Headers = []kgo.RecordHeader{{Key: "idempotency-key", Value: r.Key}}
		}
		client.Produce(b.Context(), r, func(_ *kgo.Record, err error) {
			if err != nil {
				b.Error(err)
			}
		})
	}
	if err := client.Flush(b.Context()); err != nil {
		b.Fatal(err)
	}
}

// post sends JSON Lines to one node, with each records in a request.
func (f *feed) post(b *testing.B, client *http.Client, address string, records, each int) {
	var callers sync.WaitGroup
	var sent atomic.Int64
	for range recordsInFlight / each {
		callers.Go(func() {
			var body []byte
			var response bytes.Buffer
			for sent.Add(int64(each)) <= int64(records) {
				body = body[:0]
				for range each {
					n := f.next.Add(1)
					if body = strconv.AppendInt(append(body, `{"key":"`...), n, 10); f.keys {
						body = strconv.AppendInt(append(body, `","idempotency_key":"`...), n, 10)
					}
					body = append(append(append(body, `","value":`...), f.value...), "}\n"...)
				}
				resp, err := client.Post("http://"+address+"/v1/topics/"+f.topic+"/records/batch", "application/x-ndjson", bytes.NewReader(body))
				if response.Reset(); err == nil {
					_, err = io.Copy(&response, resp.Body)
					resp.Body.Close()
				}
				if err != nil || !bytes.HasPrefix(response.Bytes(), fmt.Appendf(nil, `{"stored":%d,`, each)) {
					b.Errorf("error %v, response %.300s", err, &response)
					return
				}
			}
		})
	}
	callers.Wait()
}

// The target is a ratio of 0.5 for each number of records in a request. The producer is franz-go with
// its defaults, which include idempotence and acks=all, but without compression. It and the HTTP
// clients take turns on three nodes that fsync, and share the processors with them. Run it with
// -benchtime 8x.
func BenchmarkBatchesAgainstKafkaProducer(b *testing.B) {
	for _, size := range []struct{ bytes, records int }{{100, 100_000}, {1024, 20_000}} {
		for _, keys := range []bool{false, true} {
			b.Run(fmt.Sprintf("value=%d/keys=%v", size.bytes, keys), func(b *testing.B) {
				compareFeeds(b, &feed{topic: "feed", value: payment(size.bytes), keys: keys}, size.records)
			})
		}
	}
}

func compareFeeds(b *testing.B, f *feed, records int) {
	check := func(err error) {
		if err != nil {
			b.Fatal(err)
		}
	}
	c, err := localcluster.Start(b.Context(), localcluster.Config{Nodes: 3, HTTP: true, Dir: b.TempDir()})
	check(err)
	defer func() { check(c.Close()) }()
	check(c.CreateTopic(b.Context(), f.topic, 3, map[string]string{"dedup.by": map[bool]string{false: "none", true: "header"}[f.keys]}))
	producer, err := kgo.NewClient(kgo.SeedBrokers(c.Addrs()...), kgo.ProducerBatchCompression(kgo.NoCompression()))
	check(err)
	defer producer.Close()
	web := &http.Client{Transport: &http.Transport{MaxIdleConnsPerHost: recordsInFlight}}
	defer web.CloseIdleConnections()
	// The records in a request, or 0 for the producer.
	ways, took := []int{0, 100, 1000, 2000}, make(map[int]time.Duration)
	round := func(number, records int) {
		for i := range ways { // the order rotates, since each way leaves work to the next
			each, start := ways[(number+i)%len(ways)], time.Now()
			if each == 0 {
				f.produce(b, producer, records)
			} else {
				f.post(b, web, c.HTTPAddrs()[0], records, each)
			}
			took[each] += time.Since(start)
		}
	}
	round(0, recordsInFlight) // connects
	clear(took)
	for number := 0; b.Loop(); number++ {
		round(number, records)
	}
	b.ReportMetric(0, "ns/op")
	b.ReportMetric(float64(b.N*records)/took[0].Seconds(), "kafka-records/s")
	for _, each := range ways[1:] {
		b.ReportMetric(took[0].Seconds()/took[each].Seconds(), fmt.Sprintf("http-%d/kafka", each))
	}
}
