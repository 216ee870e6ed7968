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

	"github.com/oncemq/oncemq/internal/tools/verify"
	"github.com/oncemq/oncemq/test/internal/extproducer"
)

const (
	// requestTimeout is how long a client waits for a response before it reconnects.
	requestTimeout = 500 * time.Millisecond
	// batchRecords and batchBytes keep batches small, so that there are many for the proxy to lose.
	batchRecords    = 20
	batchBytes      = 2048
	bufferedRecords = 10_000
)

// client produces the records of p.all and reports each outcome to p. It returns after the last
// one.
type client func(ctx context.Context, n *networkFault, p *clientProducer) error

// clients maps the names in --clients to their implementations.
var clients = map[string]client{"franz-go": runFranz, "sarama": runProgram, "java": runProgram, "kcat": runKcat}

// runFranz produces with franz-go in this process.
func runFranz(ctx context.Context, n *networkFault, p *clientProducer) error {
	client, err := verify.NewClient(verify.ClientOptions{
		Brokers: []string{n.proxy.Addr()}, ID: p.String(), BatchBytes: batchBytes, Buffered: bufferedRecords,
		RequestTimeout: requestTimeout, TimeoutOverhead: requestTimeout, Backoff: backoff,
	})
	if err != nil {
		return err
	}
	defer client.Close()
	for r := range p.all() {
		record := &kgo.Record{Topic: networkTopic, Value: r.line, Partition: r.partition}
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

// programs holds the builders of the external clients.
var programs = map[string]func(ctx context.Context, dir string) (extproducer.Command, error){"sarama": extproducer.Sarama, "java": extproducer.Java}

// runProgram runs an external client.
func runProgram(ctx context.Context, n *networkFault, p *clientProducer) error {
	args := n.programs[p.client](extproducer.Options{
		Brokers: n.proxy.Addr(), Topic: networkTopic, ClientID: p.String(),
		RequestTimeout: requestTimeout, BatchRecords: batchRecords, BatchBytes: batchBytes,
	})
	cmd := exec.CommandContext(ctx, args[0], args[1:]...)
	var stderr strings.Builder
	cmd.Stderr = &stderr
	reports, err := cmd.StdoutPipe()
	if err != nil {
		return fmt.Errorf("open pipe: %w", err)
	}
	err = runChild(cmd, p, reports,
		func(line string) error { return readProgram(p, line) },
		func(r record) []byte { return fmt.Appendf(nil, "%d %s\n", r.partition, r.line) })
	if err != nil {
		return fmt.Errorf("%w: %s", err, stderr.String())
	}
	return nil
}

// readProgram handles one line of an external client's output.
func readProgram(p *clientProducer, line string) error {
	number, offset, failure, ok := extproducer.ParseReport(line)
	switch {
	case !ok:
		return fmt.Errorf("%q is not a report", line)
	case failure != "":
		p.failed(number, failure)
	default:
		p.stored(number, offset)
	}
	return nil
}

// runChild runs cmd, writes the records of p to its stdin and passes each line of reports to read.
func runChild(
	cmd *exec.Cmd, p *clientProducer, reports io.Reader, read func(string) error, write func(record) []byte,
) error {
	in, err := cmd.StdinPipe()
	if err != nil {
		return fmt.Errorf("open pipe: %w", err)
	}
	if err := cmd.Start(); err != nil {
		return fmt.Errorf("start %s: %w", cmd.Path, err)
	}
	fed := make(chan error, 1)
	go func() {
		buffered := bufio.NewWriter(in)
		for r := range p.all() {
			if _, err := buffered.Write(write(r)); err != nil {
				break // the child has exited, and its status says more
			}
		}
		_ = buffered.Flush()
		fed <- in.Close()
	}()
	var problem error
	lines := bufio.NewScanner(reports)
	for lines.Scan() {
		if err := read(lines.Text()); err != nil && problem == nil {
			problem = err
		}
	}
	err = cmd.Wait()
	<-fed
	switch {
	case err != nil:
		return fmt.Errorf("%s exited: %w", cmd.Path, err)
	case problem != nil:
		return fmt.Errorf("read output of %s: %w", cmd.Path, problem)
	}
	return lines.Err()
}
