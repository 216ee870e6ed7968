//go:build linux

package main

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"net/http"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/test/internal/runner"
)

const (
	plainFetch, textSearch, fieldSearch      = "plain fetch", "text search", "field search"
	someSearches, moreSearches               = "after 15 searches", "after 30 searches"
	alone, besideFetch, besideOne, besideAll = "producer alone", "beside a fetch", "beside 1 search", "beside 4 searches"

	searchedTopic      = "payments"
	searchedPartitions = 12
	// Each customer has every customers-th record, and the searches look for customer 7.
	customers             = 10_000
	textQuery, fieldQuery = "text=customer-7@", "field=customer.id=7"
)

// searchBench is three nodes with a topic of JSON records, which is searched through the first.
type searchBench struct {
	mebibytes, valueBytes, batchBytes, rate int
	zstd                                    bool

	*session
	nodes   *nodes
	records int
}

// searchRows compares a search over HTTP with a Kafka consumer that reads the same topic, in speed
// and in its effect on a producer. The topic takes three times --size on disk.
func searchRows(flags *flag.FlagSet) []row {
	b := new(searchBench)
	runner.Between(flags, &b.mebibytes, "size", 1024, 1, 1<<20, "MiB of values to search")
	runner.Between(flags, &b.valueBytes, "record", recordBytes, 200, 64<<10, "record value size in bytes")
	runner.Between(flags, &b.batchBytes, "batch", 128<<10, 1<<10, 1_000_000, "maximum batch size in bytes")
	runner.Between(flags, &b.rate, "rate", 1000, 1, 100_000, "records per second of the producer whose latency is measured")
	flags.BoolVar(&b.zstd, "zstd", false, "compress the batches")
	return []row{{name: "search", title: "a search over HTTP on three nodes", measure: b.measure, targets: []target{
		atLeast("text search", pairedRatio(throughput, textSearch, plainFetch), 0.5, "× plain fetch"),
		atLeast("field search", pairedRatio(throughput, fieldSearch, plainFetch), 0.25, "× plain fetch"),
		atMost("peak memory", pairedRatio(resident, moreSearches, someSearches), 1.1, "× after half as many searches"),
		atLeast("producer's rate beside searches", pairedRatio(recordRate, besideAll, alone), 0.98, "× alone"),
		atMost("producer's p99 beside searches", pairedRatio(p99, besideAll, besideFetch), 1, "× beside a fetch"),
	}}}
}

func (b *searchBench) measure(s *session, ctx context.Context, v values) error {
	return s.withNodes(ctx, clusterOf(replicas), func(n *nodes) error {
		b.session, b.nodes, b.records = s, n, b.mebibytes*mib/b.valueBytes
		if err := b.fill(ctx); err != nil {
			return err
		}
		if err := b.measureMemory(ctx, v); err != nil {
			return err
		}
		text := func(ctx context.Context) error { return b.searchAll(ctx, textQuery) }
		field := func(ctx context.Context) error { return b.searchAll(ctx, fieldQuery) }
		return s.alternate(ctx, v,
			b.speed(ctx, plainFetch, b.consume), b.speed(ctx, textSearch, text), b.speed(ctx, fieldSearch, field),
			b.producer(ctx, alone), b.producer(ctx, besideFetch, b.consume),
			b.producer(ctx, besideOne, text), b.producer(ctx, besideAll, text, field, text, field))
	})
}

// payment returns the value of record i. Its customer comes last, so a field search parses all of it.
func (b *searchBench) payment(i int) []byte {
	const item = `{"sku":"A-100200","title":"A thing to buy","cents":1999},`
	value := fmt.Appendf(make([]byte, 0, b.valueBytes), `{"id":%d,"currency":"EUR","items":[`, i)
	end := fmt.Sprintf(`{}],"customer":{"id":%d,"email":"customer-%[1]d@example.com"}}`, i%customers)
	room := b.valueBytes - len(value) - len(end)
	return append(value, strings.Repeat(item, room/len(item))+strings.Repeat(" ", room%len(item))+end...)
}

func (b *searchBench) fill(ctx context.Context) error {
	e := b.nodes.endpoint()
	for _, topic := range []string{searchedTopic, topicName} {
		if _, err := e.createTopic(ctx, topic, searchedPartitions, nil); err != nil {
			return err
		}
	}
	codec := kgo.NoCompression()
	if b.zstd {
		codec = kgo.ZstdCompression()
	}
	client, err := e.newClient(kgo.DefaultProduceTopic(searchedTopic), kgo.RecordPartitioner(kgo.ManualPartitioner()),
		kgo.ProducerBatchCompression(codec), kgo.ProducerBatchMaxBytes(int32(max(b.batchBytes, 2*b.valueBytes))))
	if err != nil {
		return err
	}
	defer client.Close()
	return produceAll(ctx, client, b.records, func(i int) *kgo.Record {
		return &kgo.Record{Partition: int32(i % searchedPartitions), Key: fmt.Append(nil, i), Value: b.payment(i)}
	})
}

// measureMemory restarts the nodes, so that the peak of the searching node is not that of the fill.
func (b *searchBench) measureMemory(ctx context.Context, v values) error {
	err := b.nodes.stop(ctx)
	for node := range replicas {
		err = errors.Join(err, b.nodes.Start(node))
	}
	if err := errors.Join(err, b.nodes.awaitReady(ctx)); err != nil {
		return err
	}
	err = await(ctx, "the leaders of "+searchedTopic, scrapeInterval, func() (bool, error) {
		_, err := b.search(ctx, "from=end")
		return err == nil, nil
	})
	if err := errors.Join(err, b.nodes.endpoint().settle(ctx)); err != nil {
		return err
	}
	// Garbage accumulates until the first collection, which the broker delays until there are 64 MiB.
	// So the peak levels off only after some searches.
	for _, run := range []struct {
		subject  string
		searches int
	}{{"before any search", 0}, {"after 1 search", 1}, {someSearches, 14}, {moreSearches, 15}} {
		for range run.searches {
			if err := b.searchAll(ctx, textQuery); err != nil {
				return err
			}
		}
		_, peak, err := b.nodes.Node(0).Memory()
		if err != nil {
			return err
		}
		b.record(v, run.subject, sample{resident: mebibytes(peak)})
	}
	return nil
}

// pass reads the whole topic once.
type pass func(context.Context) error

// consume is a pass of a franz-go consumer with its default fetch sizes.
func (b *searchBench) consume(ctx context.Context) error {
	left := b.records
	return b.nodes.endpoint().consume(ctx, searchedTopic, func(fetches kgo.Fetches) (bool, error) {
		left -= fetches.NumRecords()
		return left <= 0, nil
	})
}

// searchAll is a pass that fails unless it finds each record of customer 7.
func (b *searchBench) searchAll(ctx context.Context, query string) error {
	matches, err := b.search(ctx, query)
	if want := (b.records + customers - 1 - 7) / customers; err == nil && matches != want {
		err = fmt.Errorf("search for %s: %d matches, want %d", query, matches, want)
	}
	return err
}

// search follows the cursor to the end.
func (b *searchBench) search(ctx context.Context, query string) (matches int, err error) {
	for cursor := ""; ; {
		url := "http://" + b.nodes.Node(0).Config().HTTP + "/v1/topics/" + searchedTopic + "/search?" + query + cursor
		var page struct {
			Records []struct{}
			Cursor  *string
		}
		body, err := request(ctx, http.MethodGet, url)
		if err := cmp.Or(err, json.Unmarshal(body, &page)); err != nil {
			return 0, fmt.Errorf("search for %s: %w", query, err)
		}
		if matches += len(page.Records); page.Cursor == nil {
			return matches, nil
		}
		cursor = "&cursor=" + *page.Cursor
	}
}

func (b *searchBench) speed(ctx context.Context, subject string, read pass) contender {
	return contender{subject, func() (sample, error) {
		started := time.Now()
		used, err := b.nodes.endpoint().cpuDuring(func() error { return read(ctx) })
		return fetchSample(int64(b.records)*int64(b.valueBytes), used, time.Since(started)), err
	}}
}

// producer measures a paced producer of another topic while each of the passes is repeated.
func (b *searchBench) producer(ctx context.Context, subject string, passes ...pass) contender {
	return contender{subject, func() (sample, error) {
		reading, stop := context.WithCancel(ctx)
		ended := make(chan error)
		for _, read := range passes {
			go func() {
				var err error
				for err == nil {
					err = read(reading)
				}
				if reading.Err() != nil {
					err = nil
				}
				ended <- err
			}()
		}
		paced := load{rate: b.rate, producers: 1, batchBytes: 16 << 10}
		got, err := paced.produce(ctx, b.nodes.endpoint(), topicName, b.cfg.duration/5, b.cfg.duration)
		stop()
		for range passes {
			err = errors.Join(err, <-ended)
		}
		return sample{recordRate: got[recordRate], p50: got[p50], p99: got[p99], cpuShare: got[cpuShare]}, err
	}}
}
