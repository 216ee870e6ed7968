package clients

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os/exec"
	"strings"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/tools/verify/history"
	"github.com/oncemq/oncemq/test/internal/harness"
)

// logLinesMax limits the lines of a child's log that are kept for an error message.
const logLinesMax = 60

// child is one process of a producer.
type child struct {
	*Producer

	mu          sync.Mutex
	sent        int64            // records, which are numbered from 0
	outstanding map[int64]record // by number
	log         []string         // the last lines that are no reports

	// unmatched has the numbers of each partition's outstanding records, and reported the offsets
	// that kcat has reported for them.
	unmatched, reported map[int][]int64
}

type record struct {
	partition *harness.Partition
	id        history.SendID
	sentAt    time.Time
}

func (p *Producer) newChild() *child {
	c := &child{Producer: p, outstanding: map[int64]record{}, unmatched: map[int][]int64{}, reported: map[int][]int64{}}
	p.child.Store(c)
	return c
}

func (c *child) isKcat() bool { return c.Title == "kcat" }

// runChild runs the process, writes the records to its input, and reads its reports.
func (p *Producer) runChild(ctx context.Context, pace Pace) error {
	c := p.newChild()
	ctx, kill := context.WithCancel(ctx)
	defer kill()

	args := p.command(p.Options, p.Partitions[0].Topic.Name)
	cmd := exec.CommandContext(ctx, args[0], args[1:]...)
	in, inErr := cmd.StdinPipe()
	reports, outErr := cmd.StdoutPipe()
	log, logErr := cmd.StderrPipe()
	if err := errors.Join(inErr, outErr, logErr); err != nil {
		return err
	}
	if err := cmd.Start(); err != nil {
		return err
	}

	// After an invalid line the process is killed, or it would block on its unread output.
	var readers errgroup.Group
	read := func(lines io.Reader, handle func(string) error) {
		readers.Go(func() error {
			err := eachLine(lines, handle)
			if err != nil {
				kill()
			}
			return err
		})
	}
	read(reports, c.readReport)
	read(log, c.readLog)

	var writer sync.WaitGroup
	var writeErr error
	writer.Go(func() { writeErr = c.write(ctx, pace, in) })
	err := readers.Wait()
	err = cmp.Or(err, cmd.Wait())
	kill()
	writer.Wait()

	if err = cmp.Or(err, writeErr); err == nil && len(c.outstanding) > 0 {
		err = fmt.Errorf("%d records were never acknowledged", len(c.outstanding))
	}
	if err != nil {
		return fmt.Errorf("%w, after:\n%s", err, strings.Join(c.log, "\n"))
	}
	return nil
}

func eachLine(r io.Reader, handle func(string) error) error {
	lines := bufio.NewScanner(r)
	for lines.Scan() {
		if err := handle(lines.Text()); err != nil {
			return err
		}
	}
	return lines.Err()
}

// write writes a line for each record. It fails if the process ends before the last one.
func (c *child) write(ctx context.Context, pace Pace, in io.WriteCloser) (err error) {
	keys := kcatKeys(len(c.Partitions))
	pace(ctx, func(partition, size int) {
		switch {
		case err != nil:
		case c.isKcat():
			_, err = fmt.Fprintf(in, "%s\t%x\n", keys[partition], c.invoke(partition, size))
		default:
			_, err = fmt.Fprintf(in, "%d %x\n", partition, c.invoke(partition, size))
		}
	})

	// The end of the input lets the process exit, which ends ctx.
	if err == nil && ctx.Err() != nil {
		err = errors.New("the process has exited before its last record")
	}
	_ = in.Close()
	return err
}

// invoke enters the next record in its partition's history, and returns its value.
func (c *child) invoke(partition, size int) []byte {
	c.mu.Lock()
	defer c.mu.Unlock()

	v, p := history.Value{Producer: c.Name, Number: c.sent}, c.Partitions[partition]
	c.sent++
	c.outstanding[v.Number] = record{partition: p, id: p.History.Invoke(v.Producer, v.Number, 1), sentAt: time.Now()}
	if c.isKcat() {
		c.unmatched[partition] = append(c.unmatched[partition], v.Number)
	}
	return history.AppendPayload(nil, v, size)
}

// acknowledge enters a record's acknowledgment, whose offset is negative if it is unknown. c.mu must
// be held.
func (c *child) acknowledge(number, offset int64) error {
	r, isOutstanding := c.outstanding[number]
	if !isOutstanding {
		return fmt.Errorf("reported record %d, which was not outstanding", number)
	}
	delete(c.outstanding, number)

	c.Acknowledged.Add(1)
	if offset < 0 {
		c.WithoutOffset.Add(1)
		r.partition.History.Acknowledged(r.id)
	} else {
		r.partition.History.Stored(r.id, batch.Offset(offset))
	}
	return nil
}

// readLog handles a line of standard error, where kcat also reports.
func (c *child) readLog(line string) error {
	c.mu.Lock()
	defer c.mu.Unlock()

	switch {
	case strings.HasPrefix(line, "% Message delivered"):
		return c.matchDelivery(line)
	case strings.HasPrefix(line, "% Delivery failed"), strings.Contains(line, "|FATAL|"):
		return fmt.Errorf("failed a record: %s", line)
	case strings.Contains(line, "|ERRSEQ|") && !c.Options.OneNode:
		// This can cause duplicates, even if it does not in this run.
		c.Harness.Violate("kcat got a sequence error and reset its sequence numbers: %s, after\n%s", line, strings.Join(c.log, "\n"))
	}

	c.log = append(c.log[max(len(c.log)+1-logLinesMax, 0):], line)
	return nil
}

// Backlog returns the number of records that the child process has not reported yet.
func (p *Producer) Backlog() int {
	c := p.child.Load()
	if c == nil {
		return 0
	}

	c.mu.Lock()
	defer c.mu.Unlock()
	return len(c.outstanding)
}

// CheckProgress reports a violation if sarama or Java has an unacknowledged record from before a
// time. These clients do not report the errors that they retry.
func (p *Producer) CheckProgress(before time.Time) {
	c := p.child.Load()
	if c == nil || c.isKcat() {
		return
	}

	c.mu.Lock()
	defer c.mu.Unlock()
	for _, r := range c.outstanding {
		if r.sentAt.Before(before) {
			p.Harness.Violate("%s, %v: no acknowledgment for a record sent at %s", p.Title, r.partition, r.sentAt.Format(time.TimeOnly))
			return
		}
	}
}
