// Command bareproducer is the least that a command on franz-go must do to produce the lines of stdin.
// It reuses its records, checks no line, and does not say which ones are stored after a failure.
// The benchmarks use it to show what `oncemq produce` could reach with that library.
package main

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"flag"
	"io"
	"os"
	"runtime"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/test/internal/runner"
)

// These are the defaults of `oncemq produce`.
const lineBytesMax, bufferBytes, linger = 1 << 20, 32 << 20, 5 * time.Millisecond

var codecs = map[string]kgo.CompressionCodec{
	"none": kgo.NoCompression(), "gzip": kgo.GzipCompression(), "snappy": kgo.SnappyCompression(),
	"lz4": kgo.Lz4Compression(), "zstd": kgo.ZstdCompression(),
}

type config struct{ broker, topic, codec, separator string }

func parseFlags(args []string) (cfg config, err error) {
	flags := flag.NewFlagSet("bench/bareproducer", flag.ContinueOnError)
	flags.StringVar(&cfg.broker, "b", "", "address of a broker (required)")
	flags.StringVar(&cfg.topic, "t", "", "topic (required)")
	flags.StringVar(&cfg.separator, "K", "", "separator between a line's key and its value")
	runner.OneOf(flags, &cfg.codec, "z", "none", []string{"none", "gzip", "snappy", "lz4", "zstd"}, "compression")
	if err := runner.Parse(flags, args); err != nil {
		return cfg, err
	}

	if cfg.broker == "" || cfg.topic == "" {
		return cfg, errors.New("-b and -t are required")
	}
	return cfg, nil
}

func main() { runner.Main("bench/bareproducer", parseFlags, run) }

func run(ctx context.Context, cfg config, _ io.Writer) error {
	runtime.GOMAXPROCS(1) // more CPUs would take less time, but more CPU time
	client, err := kgo.NewClient(kgo.SeedBrokers(cfg.broker), kgo.DefaultProduceTopic(cfg.topic),
		kgo.ProducerBatchCompression(codecs[cfg.codec]), kgo.MaxBufferedBytes(bufferBytes), kgo.ProducerLinger(linger))
	if err != nil {
		return err
	}
	defer client.Close()

	// franz-go calls one promise at a time, and Flush returns after the last one.
	var failure error
	records := sync.Pool{New: func() any { return new(kgo.Record) }}
	finish := func(r *kgo.Record, err error) {
		if failure == nil {
			failure = err
		}
		records.Put(r)
	}

	lines := bufio.NewScanner(os.Stdin)
	lines.Buffer(make([]byte, 64<<10), lineBytesMax)
	separator := []byte(cfg.separator)
	for lines.Scan() {
		r := records.Get().(*kgo.Record)
		*r = kgo.Record{Key: r.Key, Value: r.Value}
		value := lines.Bytes()
		if key, rest, found := bytes.Cut(value, separator); found && len(separator) > 0 {
			r.Key, value = append(r.Key[:0], key...), rest
		}
		r.Value = append(r.Value[:0], value...)
		client.Produce(ctx, r, finish)
	}

	if err := client.Flush(ctx); err != nil {
		return err
	}
	return errors.Join(failure, lines.Err())
}
