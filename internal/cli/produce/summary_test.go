package produce

import (
	"context"
	"errors"
	"io"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"go.uber.org/goleak"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/base/escape"
	"github.com/oncemq/oncemq/internal/base/humanize"
	"github.com/oncemq/oncemq/internal/cli/cmdutil"
	"github.com/oncemq/oncemq/internal/kafka/producerconfig"
	"github.com/oncemq/oncemq/internal/testutil/escapetest"
	"github.com/oncemq/oncemq/producer"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

func TestSummarySaysWhichLinesAreStored(t *testing.T) {
	// One letter per line: acknowledged, rejected, timed out, failed for a deleted topic, or still in flight.
	for outcomes, want := range map[string]string{
		"aaa":    "this run stored lines 1 to 3, and no later line: to continue without duplicates, add --from-line 4",
		"arr":    "this run stored line 1, and no later line: to continue without duplicates, add --from-line 2",
		"rr":     "this run stored nothing",
		"ararra": "lines not acknowledged: 2, 4-5\nall other lines up to line 6 were acknowledged, and no later line was sent",
		"att":    "can create duplicates\nlines not acknowledged: 2-3\n",
		"aad":    "send the whole input to the new topic",
		"arf":    "can create duplicates",
	} {
		p := &produceRun{reporter: cmdutil.Env{Err: io.Discard}.Reporter(), rejections: new(rejectionReporter), now: time.Now, abort: context.Background()}
		p.o.properties = &producerconfig.Config{Acks: producerconfig.AcksAll}
		for _, outcome := range outcomes {
			p.line++
			p.tally.send(1)
			switch outcome {
			case 'a':
				p.tally.ack(p.line, 1, producer.Receipt{}, false)
			case 'r':
				p.tally.fail(p.line, kerr.InvalidRecord, false)
			case 'd':
				p.tally.fail(p.line, &producer.SendError{Err: kerr.UnknownTopicID}, false)
			case 't':
				p.tally.fail(p.line, producer.ErrTimeout, true)
			}
		}
		err := p.summary(cmdutil.ErrInterrupted)
		if err == nil || !strings.Contains(err.Error(), want) || strings.ContainsAny(outcomes, "df") && strings.Contains(err.Error(), "--from-line") {
			t.Errorf("%s: error = %v, want %q", outcomes, err, want)
		}
	}
}

// A rerun that ends among the stored lines has not seen the new ones. Its user must keep the run
// name.
func TestOnlyCompleteRerunFindsNothingNew(t *testing.T) {
	for readErr, want := range map[error]string{nil: "nothing new", cmdutil.ErrInterrupted: "0 stored, 1 dropped"} {
		var out strings.Builder
		p := &produceRun{reporter: cmdutil.Env{Err: &out}.Reporter(), rejections: new(rejectionReporter), now: time.Now, line: 1}
		p.o.properties, p.o.keyRun = producerconfig.Default(), "monday"
		p.tally.send(1)
		p.tally.ack(1, 1, producer.Receipt{Metadata: producer.Metadata{Duplicate: true}}, false)
		if err := p.summary(readErr); (err == nil) != (readErr == nil) || !strings.Contains(out.String(), want) ||
			readErr != nil && strings.Contains(out.String(), "nothing new") {
			t.Errorf("after %v: summary = %q, error = %v, want %q", readErr, out.String(), err, want)
		}
	}
}

// Continuing at a record in doubt could store it twice.
func TestRecordInDoubtGivesNoLineToContinueAt(t *testing.T) {
	for inDoubt, want := range map[bool]string{false: "this run stored nothing", true: "may have been stored"} {
		p := &produceRun{reporter: cmdutil.Env{Err: io.Discard}.Reporter(), rejections: new(rejectionReporter), now: time.Now, cancel: func() {}, line: 1}
		p.o.properties = producerconfig.Default()
		p.tally.send(1)
		p.done(sentLine{number: 1, bytes: 1}, producer.Receipt{}, &producer.SendError{InDoubt: inDoubt, Err: kerr.InvalidTimestamp})
		if err := p.summary(nil); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("in doubt %v: error = %v, want %q", inDoubt, err, want)
		}
	}
}

// Ctrl-C ends the writer of a pipe too. The end of that input is not the end of its last line.
func TestInterruptedPipeSendsNoPartialLine(t *testing.T) {
	p := &produceRun{o: options{delimiter: []byte("\n")}, partitions: 1}
	p.sizeLimit.Bytes = 1000
	p.stop, p.cancel = context.WithCancel(t.Context())
	var sent []string
	err := p.scan(&dataThenEOF{"amount=400\namount=4"}, func(r *kgo.Record) error {
		sent = append(sent, string(r.Value))
		p.cancel()
		return nil
	})
	if len(sent) != 1 || err == nil || err.Error() != "interrupted after line 1" {
		t.Errorf("sent %q, error = %v", sent, err)
	}
}

type dataThenEOF struct{ data string }

func (r *dataThenEOF) Read(p []byte) (int, error) { return copy(p, r.data), io.EOF }

func TestProducerShowsAndClearsProgress(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var b strings.Builder
		p := &produceRun{reporter: cmdutil.Env{Err: &b, ErrTerminal: true, Now: time.Now}.Reporter(), inBytes: 20}
		end := p.reporter.Watch(p.progress)
		p.tally.send(5)
		<-time.After(cmdutil.ProgressInterval + 1)
		p.tally.ack(1, 5, producer.Receipt{}, false)
		p.read.Store(5)
		<-time.After(cmdutil.ProgressInterval)
		end()
		const eraseLine, autowrapOff, autowrapOn = "\r\x1b[K", "\x1b[?7l", "\x1b[?7h"
		want := eraseLine + autowrapOff + "0 records, 0 bytes, 0 bytes/s, 1 waiting" + autowrapOn +
			eraseLine + autowrapOff + "1 record, 5 bytes, 10 bytes/s, 0 waiting, 25 %, 2 s left" + autowrapOn + eraseLine
		if b.String() != want {
			t.Errorf("stderr = %q, want %q", b.String(), want)
		}
	})
}

func TestNumberAndTallyFormatting(t *testing.T) {
	for n, want := range map[int64]string{0: "0", 999: "999", 1000: "1,000", 1234567: "1,234,567"} {
		if got := humanize.Int(n); got != want {
			t.Errorf("humanize.Int(%d) = %q, want %q", n, got, want)
		}
	}
	for n, want := range map[float64]string{0: "0 bytes", 1: "1 byte", 999: "999 bytes", 1000: "1.0 kB", 20_900_000: "20.9 MB", 3e9: "3.0 GB", 5e15: "5000.0 TB"} {
		if got := cmdutil.FormatBytes(n); got != want {
			t.Errorf("FormatBytes(%f) = %q, want %q", n, got, want)
		}
	}
	c := counts{records: 3_000_000, bytes: 60_000_000}
	if got, want := c.summary(999*time.Millisecond)+"; "+c.summary(2*time.Second), "60.0 MB; 60.0 MB in 2.0 s: 1,500,000 records/s, 30.0 MB/s"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
	c = counts{records: 1, bytes: 1}
	if got, want := c.summary(2*time.Second), "1 byte"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
	var tally tally
	for range 3 {
		tally.send(10)
	}
	tally.fail(9, adminclient.ErrNoLeader, true)
	tally.fail(7, errDelivery, false)
	if last, _ := tally.ack(8, 10, producer.Receipt{}, false); !last || tally.first != 7 || tally.firstErr != errDelivery || tally.unknown != 1 || tally.waiting() != 0 {
		t.Errorf("after two failures and an acknowledgment: tally = %+v", &tally)
	}
	if got, want := tally.progress(2*time.Second), "1 record, 10 bytes, 5 bytes/s, 0 waiting"; got != want {
		t.Errorf("progress() = %q, want %q", got, want)
	}
}

func TestMessagesOfProduceStayText(t *testing.T) {
	var stderr strings.Builder
	p := &produceRun{reporter: cmdutil.Env{Err: &stderr}.Reporter(), rejections: new(rejectionReporter), now: time.Now, abort: t.Context(), cancel: func() {}}
	p.o = options{topic: escapetest.Hostile, properties: new(producerconfig.Config)}
	p.tally.send(1)
	p.done(sentLine{number: 1, bytes: 1}, producer.Receipt{}, errors.New(escapetest.Hostile))
	escapetest.CheckEscaped(t, "failure", escape.Error(p.summary(nil)))
	escapetest.CheckEscaped(t, "totals", stderr.String())
}
