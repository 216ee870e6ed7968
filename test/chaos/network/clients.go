package main

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"os/exec"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/test/internal/extproducer"
)

const (
	// answerWithin is how long the clients wait for an answer before they give a connection up.
	requestTimeout = 500 * time.Millisecond
	// backoff is their pause before they try again.
	backoff = 10 * time.Millisecond
	// batchRecords and batchBytes keep batches small, so that there are many for the proxy to lose.
	batchRecords = 20
	batchBytes   = 2048
)

// client sends all that feed gives, and tells p what became of it. It returns after the last answer.
type client func(ctx context.Context, c *chaosTest, p *producer) error

// clients has all clients by the names that --clients knows.
var clients = map[string]client{"franz-go": runFranz, "sarama": runProgram, "java": runProgram, "kcat": runKcat}

// runFranz produces with franz-go in this process. StopProducerOnDataLossDetected makes a wrong refusal by the broker
// an error; by default franz-go would number its batches anew and send them again. AlwaysRetryEOF: by default it takes
// a connection that ends before its first answer for one that needs TLS, and gives up.
func runFranz(ctx context.Context, c *chaosTest, p *producer) error {
	client, err := kgo.NewClient(
		kgo.ClientID(p.String()),
		kgo.SeedBrokers(c.proxy.Addr()),
		kgo.DefaultProduceTopic(p.round.topic.Name),
		kgo.RecordPartitioner(kgo.ManualPartitioner()),
		kgo.ProducerBatchCompression(kgo.NoCompression()),
		kgo.ProducerBatchMaxBytes(batchBytes),
		kgo.ProducerLinger(0),
		kgo.StopProducerOnDataLossDetected(),
		kgo.AlwaysRetryEOF(),
		kgo.ProduceRequestTimeout(requestTimeout),
		kgo.RequestTimeoutOverhead(requestTimeout),
		kgo.RetryTimeout(retryForever),
		kgo.RequestRetries(1_000_000),
		kgo.UnknownTopicRetries(-1),
		kgo.RetryBackoffFn(func(int) time.Duration { return backoff }),
		kgo.MetadataMinAge(backoff),
	)
	if err != nil {
		return fmt.Errorf("make a client: %w", err)
	}
	defer client.Close()
	for r := range p.all() {
		record := &kgo.Record{Value: r.line, Partition: r.partition}
		client.Produce(ctx, record, func(record *kgo.Record, err error) {
			if err != nil {
				p.failed(r.number, err.Error())
				return
			}
			p.stored(r.number, record.Offset)
		})
	}
	if err := client.Flush(ctx); err != nil {
		return fmt.Errorf("flush: %w", err)
	}
	return nil
}

// programs are the clients that are programs of their own.
var programs = map[string]func(ctx context.Context, dir string) (extproducer.Command, error){"sarama": extproducer.Sarama, "java": extproducer.Java}

// runProgram runs the program of a client.
func runProgram(ctx context.Context, c *chaosTest, p *producer) error {
	args := c.programs[p.client](extproducer.Options{
		Brokers: c.proxy.Addr(), Topic: p.round.topic.Name, ClientID: p.String(),
		RequestTimeout: requestTimeout, BatchRecords: batchRecords, BatchBytes: batchBytes,
	})
	cmd := exec.CommandContext(ctx, args[0], args[1:]...)
	var stderr strings.Builder
	cmd.Stderr = &stderr
	reports, err := cmd.StdoutPipe()
	if err != nil {
		return fmt.Errorf("open a pipe: %w", err)
	}
	err = runChild(cmd, p, reports,
		func(line string) error { return readProgram(p, line) },
		func(r record) []byte { return fmt.Appendf(nil, "%d %s\n", r.partition, r.line) })
	if err != nil {
		return fmt.Errorf("%w: %s", err, stderr.String())
	}
	return nil
}

// readProgram reads one line that the program has printed.
func readProgram(p *producer, line string) error {
	number, offset, failure, ok := extproducer.ParseReport(line)
	switch {
	case !ok:
		return fmt.Errorf("%q is no answer", line)
	case failure != "":
		p.failed(number, failure)
	default:
		p.stored(number, offset)
	}
	return nil
}

// converse runs a child process: it writes the records of p to it and reads its answers line by line.
func runChild(cmd *exec.Cmd, p *producer, reports io.Reader, read func(string) error, write func(record) []byte) error {
	in, err := cmd.StdinPipe()
	if err != nil {
		return fmt.Errorf("open a pipe: %w", err)
	}
	if err := cmd.Start(); err != nil {
		return fmt.Errorf("start %s: %w", cmd.Path, err)
	}
	fed := make(chan error, 1)
	go func() {
		buffered := bufio.NewWriter(in)
		for r := range p.all() {
			if _, err := buffered.Write(write(r)); err != nil {
				break // the child has ended, which tells more
			}
		}
		_ = buffered.Flush()
		fed <- in.Close()
	}()
	var wrong error
	lines := bufio.NewScanner(reports)
	for lines.Scan() {
		if err := read(lines.Text()); err != nil && wrong == nil {
			wrong = err
		}
	}
	err = cmd.Wait()
	<-fed
	switch {
	case err != nil:
		return fmt.Errorf("%s ended: %w", cmd.Path, err)
	case wrong != nil:
		return fmt.Errorf("read what %s says: %w", cmd.Path, wrong)
	}
	return lines.Err()
}
