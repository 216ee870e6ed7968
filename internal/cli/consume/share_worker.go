package consume

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"syscall"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/cli/cmdutil"
	"github.com/oncemq/oncemq/internal/kafka/schemaregistry"
)

const (
	// shareFetchMax limits the records of a fetch, as Kafka's max.poll.records does.
	shareFetchMax = 500
	// shareFetchWork is how long the reader should need for the records of a fetch. Other members
	// can take the rest.
	shareFetchWork = 500 * time.Millisecond
	// settleInterval is how often records are accepted and locks renewed while the reader is slow.
	settleInterval = 100 * time.Millisecond
)

var (
	// errWorkerClosed means that the reader of stdout closed the pipe before the end.
	errWorkerClosed = errors.New("the reader closed the pipe")
	// errWorkerNeverRead is errNeverRead for a share group.
	errWorkerNeverRead = errors.New("nothing was read from the pipe, so no record is accepted; " +
		"to read only after this command exits, redirect its output to a file")
)

// worker prints records as a member of a share group.
//
// It fetches, prints, waits until the reader has taken the records or they are durable in the output
// file, accepts them, and only then fetches again. A record that it leaves uses up a delivery
// attempt, so it asks for one record at first, and for more only while the reader keeps up.
//
// With --exec it always asks for one record, and passes that to a program instead of printing it.
type worker struct {
	o        options
	env      cmdutil.Env
	reporter *cmdutil.Reporter
	source   *shareSource
	progress *shareProgress
	selector *selector
	out      *output
	text     []byte // reused buffer for one formatted record

	// These are used only with --exec.
	executor *executor
	failed   failedRecords

	pace       int   // the number of records that the reader is expected to take soon
	printed    int64 // records, or runs of the program
	unaccepted int64 // printed records whose acceptance has failed
	left       int64 // records that the end of the run returns to the group
	// failure is a record that cannot be decoded, a failed fsync or a program that cannot start. It ends
	// the run, and is kept apart from the errors that a signal or a closed pipe explains.
	failure error
}

// consumeShared is consume for a member of a share group.
func consumeShared(stop context.Context, env cmdutil.Env, o options) error {
	defer o.decoder.Close()
	n := env.Reporter()
	c, err := cmdutil.ConnectToNodes(stop, o.brokers, n, kgo.ClientID(cmp.Or(o.ClientID, "oncemq")))
	if err != nil {
		return err
	}
	defer c.Close()

	l, err := topicLeaders(stop, c, env, o.topics)
	if err != nil {
		return err
	}
	w := &worker{
		o:        o,
		env:      env,
		reporter: n,
		selector: newSelector(o.selection, n, env.Now),
		out:      newOutput(env.Out, env.OutPipe, env.Now),
		pace:     1,
	}
	if w.executor, err = newExecutor(stop, env, o, w.selector, c.Kafka); err != nil {
		return err
	}

	w.progress = &shareProgress{cluster: c.Client, group: o.shareGroup, topics: l.Topics, reporter: n, now: env.Now}
	w.progress.explainStart(stop, l)
	if env.OutReceiptOnly && o.exec == "" {
		n.Printf("warning: stdout is a socket whose reader this command cannot see, so a record is accepted " +
			"once the other end has received it; a reader that exits early loses what it has not read")
	}

	// Accepting, closing the sessions and leaving the group follow a signal too.
	always := context.WithoutCancel(stop)
	member := newShareMember(c.Client, o.shareGroup, o.topics, env.Random)
	defer member.start(always)()
	w.source = &shareSource{cluster: c.Client, member: member, topics: l.Topics}
	defer w.source.close(always)

	connected, cancel := c.Reach.UntilRefused(stop)
	defer cancel()
	return w.outcome(stop, w.run(connected))
}

// run prints records until the requested end, or until stop ends.
func (w *worker) run(stop context.Context) error {
	// After a signal, the fetch in flight and the reader or the program may finish their records.
	working, cancel := w.o.workContext(stop)
	defer cancel()
	deliver := w.deliver
	if w.executor != nil {
		deliver = w.execute
	}
	w.out.abandonWrites(working, w.env)

	w.progress.advance()
	for w.wantsMore() {
		if stop.Err() != nil {
			return context.Cause(stop)
		}
		if _, closed := w.out.taken(); closed {
			return errWorkerClosed
		}

		f, err := w.source.next(working, w.limit())
		if len(f.records) > 0 {
			err = errors.Join(deliver(working, f), err)
			w.progress.advance()
		}
		if err != nil || w.failure != nil {
			return err
		}

		if f.idle && stop.Err() == nil {
			if done, err := w.progress.idle(stop, f.trouble, w.o.toEnd); done || err != nil {
				return err
			}
		}
	}
	return nil
}

// wantsMore reports whether the requested count has not been reached.
func (w *worker) wantsMore() bool { return w.o.count == 0 || w.printed < w.o.count }

// limit returns how many records to ask for.
func (w *worker) limit() int {
	switch {
	case w.out.pacing(): // a reader such as head may exit after any record
		return 1
	case w.o.count > 0:
		return int(min(int64(w.pace), w.o.count-w.printed))
	}
	return w.pace
}

// deliver prints the records of a fetch, and accepts those that the reader takes.
func (w *worker) deliver(ctx context.Context, f fetched) error {
	always, start := context.WithoutCancel(ctx), w.env.Now()
	held := holdRecords(f.records, f.session.acknowledge, f.session.lockDuration, w.reporter, w.env.Now)
	stopSettling := cmdutil.Every(settleInterval, func() {
		if w.env.OutSync == nil {
			taken, _ := w.out.taken()
			held.accept(always, taken)
		}
		held.renew(always)
	}, func() {})

	err := w.print(ctx, held)
	err = cmp.Or(err, w.out.flush())
	taken, takeErr := w.awaitTaken(ctx)
	w.adjustPace(len(f.records), w.env.Now().Sub(start))

	stopSettling()
	held.accept(always, taken)
	w.account(always, held)

	if err = errors.Join(err, takeErr); err == nil && w.failure == nil && held.unread() {
		return errWorkerClosed
	}
	return err
}

// account counts and reports the records of a fetch that were not acknowledged.
func (w *worker) account(ctx context.Context, held *heldRecords) {
	w.unaccepted += held.unaccepted

	left := held.left()
	w.left += int64(len(left))
	if lost := int64(len(held.lost)); lost > 0 {
		w.reporter.Printf("warning: lost the locks of %s before printing; %s", cmdutil.FormatRecords(lost), attemptCounts)
	}
	w.warnAboutLastAttempts(ctx, append(left, held.lost...))
}

// print prints the held records, up to the requested count.
//
// A record that cannot be decoded ends the run. Printing it as it is stored would finish it unseen,
// and going on with a wrong schema would use up the attempts of every record in the queue.
func (w *worker) print(ctx context.Context, held *heldRecords) error {
	for d, ok := held.peek(); ok && w.wantsMore(); d, ok = held.peek() {
		found, err := w.selector.tryPatiently(ctx, d.Record)
		if errors.Is(err, schemaregistry.ErrUnavailable) || ctx.Err() != nil {
			return fmt.Errorf("stopped before %s: %w", placeOf(d.Record), cmp.Or(err, ctx.Err()))
		}
		if err != nil {
			// The other records of the fetch would lose an attempt if they were left.
			w.failure = cmp.Or(w.failure, fmt.Errorf("%s is neither printed nor accepted (delivery %d): %w", placeOf(d.Record), d.count, cmdutil.WithSchemaAdvice(err)))
			held.skip()
			continue
		}

		w.text = w.o.format.AppendDelivered(w.text[:0], d.Record, d.count, found.key, found.value)
		if err := w.out.print(ctx, w.text); err != nil {
			return err
		}
		held.markPrinted(w.out.bytes)
		w.printed++
	}
	return nil
}

// awaitTaken waits for the reader or the disk, and returns how many bytes of the output are safe.
func (w *worker) awaitTaken(ctx context.Context) (taken int64, err error) {
	if w.env.OutSync != nil {
		if err := w.env.OutSync(); err != nil {
			w.failure = errors.Join(w.failure, fmt.Errorf("the output file may be incomplete, so its last records are not accepted: %w", err))
			return -1, nil
		}
	}

	// Without an end, nothing can be waiting for this command to exit.
	if w.o.count == 0 && !w.o.toEnd {
		w.out.drain(ctx)
	} else if !w.out.awaitReader(ctx) {
		err = errWorkerNeverRead
	}
	taken, _ = w.out.taken()
	return taken, err
}

// adjustPace follows the reader, which has needed took for that many records.
func (w *worker) adjustPace(records int, took time.Duration) {
	keepsUp := int64(shareFetchWork) * int64(records) / int64(max(took, time.Microsecond))
	w.pace = int(max(min(keepsUp, int64(w.pace+records), shareFetchMax), 1))
}

// outcome turns the result of run into that of the command.
func (w *worker) outcome(stop context.Context, err error) error {
	unread := errors.Is(err, errWorkerClosed) || errors.Is(err, syscall.EPIPE) || errors.Is(err, cmdutil.ErrWriteAbandoned) ||
		errors.Is(err, syscall.ECONNRESET) && w.out.written.mayBeReset.Load()

	switch {
	case stop.Err() != nil && (unread || errors.Is(err, context.Canceled) || errors.Is(err, context.Cause(stop))):
		err = w.o.interrupted(w.printed) // Ctrl-C ends the reader too
	case unread:
		err = errWorkerClosed
	}

	if w.failure != nil {
		if errors.Is(err, adminclient.ErrInterrupted) {
			err = nil
		}
		err = errors.Join(w.failure, err)
	}

	// A worker without an end has reported each failure, and the group tries those records again.
	if err == nil && (w.o.toEnd || w.o.count > 0) {
		err = w.failed.err()
	}

	if w.left > 0 {
		note := fmt.Errorf("left %s unaccepted; %s", cmdutil.FormatRecords(w.left), attemptCounts)
		if err == nil || errors.Is(err, adminclient.ErrInterrupted) {
			w.reporter.Printf("%v", note)
		} else {
			err = errors.Join(err, note)
		}
	}

	if w.unaccepted > 0 {
		failure := fmt.Errorf("%s %s that may not be accepted, and may be delivered again", w.o.handled(), cmdutil.FormatRecords(w.unaccepted))
		if errors.Is(err, adminclient.ErrInterrupted) {
			return failure
		}
		return errors.Join(err, failure)
	}
	return err
}
