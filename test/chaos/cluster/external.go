package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"os/exec"
	"strings"
	"sync"
	"time"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/tools/verify/history"
	"github.com/oncemq/oncemq/test/internal/extproducer"
	"github.com/oncemq/oncemq/test/internal/rawproducer"
)

const (
	programBatchRecords, programBatchBytes = 20, 4096
	// maxUnacked limits a client's backlog. On a busy machine it could otherwise grow until checkProgress
	// takes a record that the client has not sent yet for one that the cluster does not acknowledge.
	maxUnacked = 1000
	// maxStderr limits the bytes kept of a client's stderr.
	maxStderr = 16 << 10
)

// programs maps the names in --clients to their builders.
var programs = map[string]func(ctx context.Context, dir string) (extproducer.Command, error){"sarama": extproducer.Sarama, "java": extproducer.Java}

// externalClient is a client that runs as a child process. It produces to the second topic.
type externalClient struct {
	c       *chaosTest
	title   string
	command extproducer.Command
	name    int32 // in the history

	mu      sync.Mutex
	sent    []externalRecord // by number
	number  []int64          // next value per partition
	unacked int              // number of unacknowledged records in sent
	oldest  int              // index of the first unacknowledged record, or len(sent)
}

type externalRecord struct {
	partition int // index in Harness.Partitions
	id        history.SendID
	at        time.Time
	acked     bool
}

// run produces until stop is closed and every record is reported.
func (f *externalClient) run(ctx context.Context, stop <-chan struct{}) {
	for {
		f.mu.Lock()
		f.sent, f.unacked, f.oldest, f.number = nil, 0, 0, make([]int64, f.c.cfg.partitions)
		f.mu.Unlock()
		err := f.runOnce(ctx, stop)
		if err == nil || ctx.Err() != nil {
			return
		}
		f.c.Violate("%s: %v", f.title, err)
		select {
		case <-stop:
			return
		default:
		}
		if !f.c.cfg.kafka {
			return
		}
		f.name += rawproducer.NameStep
	}
}

func (f *externalClient) runOnce(ctx context.Context, stop <-chan struct{}) error {
	args := f.command(extproducer.Options{
		Brokers: strings.Join(f.c.nodes.Addrs(), ","), Topic: f.c.Partitions[f.c.cfg.partitions].Topic.Name, ClientID: f.title,
		RequestTimeout: clientTimeout, MetadataInterval: metadataInterval, BatchRecords: programBatchRecords, BatchBytes: programBatchBytes,
		Login: f.c.security.login(),
	})
	cmd := exec.CommandContext(ctx, args[0], args[1:]...)
	stderr := &headBuffer{}
	cmd.Stderr = stderr
	in, err := cmd.StdinPipe()
	if err != nil {
		return fmt.Errorf("open pipe: %w", err)
	}
	out, err := cmd.StdoutPipe()
	if err != nil {
		return fmt.Errorf("open pipe: %w", err)
	}
	if err := cmd.Start(); err != nil {
		return fmt.Errorf("start: %w", err)
	}
	var writing sync.WaitGroup
	reading, doneReading := context.WithCancel(ctx)
	writing.Go(func() { f.write(reading, stop, in) })
	problem := f.read(out)
	doneReading()
	if problem != nil {
		_ = cmd.Process.Kill() // otherwise it would block on its unread output
	}
	writing.Wait()
	if err := cmd.Wait(); err != nil && problem == nil {
		problem = fmt.Errorf("exited: %w: %s", err, stderr)
	}
	if f.unacked > 0 && problem == nil {
		problem = fmt.Errorf("%d records were never acknowledged", f.unacked)
	}
	return problem
}

func (f *externalClient) write(ctx context.Context, stop <-chan struct{}, in io.WriteCloser) {
	rng := rand.New(rand.NewPCG(f.c.cfg.seed, uint64(f.name)))
	f.c.bursts(ctx, stop, func() bool {
		var lines []byte
		for range min(clientBurst, maxUnacked-f.backlog()) {
			partition := rng.IntN(f.c.cfg.partitions)
			lines = fmt.Appendf(lines, "%d %x\n", partition, f.invoke(partition))
		}
		_, err := in.Write(lines)
		return err == nil
	})
	_ = in.Close()
}

func (f *externalClient) backlog() int {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.unacked
}

// invoke records the next record for a partition in the history and returns its payload.
func (f *externalClient) invoke(partition int) []byte {
	f.mu.Lock()
	defer f.mu.Unlock()
	v := history.Value{Producer: f.name, Number: f.number[partition]}
	f.number[partition]++
	of := f.c.cfg.partitions + partition
	f.sent = append(f.sent, externalRecord{partition: of, id: f.c.Partitions[of].History.Invoke(v.Producer, v.Number, 1), at: time.Now()})
	f.unacked++
	return history.AppendPayload(nil, v, kcatPayload)
}

func (f *externalClient) read(out io.Reader) error {
	lines := bufio.NewScanner(out)
	for lines.Scan() {
		if err := f.handleReport(lines.Text()); err != nil {
			return err
		}
	}
	return lines.Err()
}

var errRecordFailed = errors.New("failed a record")

// handleReport records one line of the client's output.
func (f *externalClient) handleReport(line string) error {
	number, offset, failure, ok := extproducer.ParseReport(line)
	f.mu.Lock()
	defer f.mu.Unlock()
	if !ok || number < 0 || number >= int64(len(f.sent)) || f.sent[number].acked {
		return fmt.Errorf("%q: unexpected report", line)
	}
	if failure != "" {
		return fmt.Errorf("%w: %s", errRecordFailed, failure)
	}
	s := &f.sent[number]
	s.acked = true
	f.unacked--
	for f.oldest < len(f.sent) && f.sent[f.oldest].acked {
		f.oldest++
	}
	if h := f.c.Partitions[s.partition].History; offset >= 0 {
		h.Stored(s.id, batch.Offset(offset))
	} else {
		h.Acknowledged(s.id)
	}
	return nil
}

// checkProgress reports a violation if a record has been unacknowledged for too long. These clients
// retry forever and do not report the errors that they get.
func (f *externalClient) checkProgress(now time.Time) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.oldest == len(f.sent) {
		return
	}
	if s := f.sent[f.oldest]; now.Sub(s.at) > f.c.settleTimeout {
		f.c.Violate("%s, %v: no acknowledgment for a record sent at %s", f.title, f.c.Partitions[s.partition], s.at.Format(time.TimeOnly))
	}
}

// headBuffer keeps the first maxStderr bytes written to it.
type headBuffer struct{ text strings.Builder }

func (b *headBuffer) Write(p []byte) (int, error) {
	b.text.Write(p[:min(len(p), max(maxStderr-b.text.Len(), 0))])
	return len(p), nil
}

func (b *headBuffer) String() string { return b.text.String() }
