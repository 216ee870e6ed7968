package cli

import (
	"context"
	"io"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/internal/kafka/producerconfig"
	"github.com/oncemq/oncemq/producer"
)

func TestSummarySaysWhichLinesAreStored(t *testing.T) {
	// One letter per line: acknowledged, rejected, timed out, or still in flight.
	for outcomes, want := range map[string]string{
		"aaa":    "this run stored lines 1 to 3, and no later line: to continue without duplicates, add --from-line 4",
		"arr":    "this run stored line 1, and no later line: to continue without duplicates, add --from-line 2",
		"rr":     "this run stored nothing",
		"ararra": "lines not acknowledged: 2, 4-5\nall other lines up to line 6 were acknowledged, and no later line was sent",
		"att":    "can create duplicates\nlines not acknowledged: 2-3\n",
		"arf":    "can create duplicates",
	} {
		p := &produceRun{reporter: &reporter{w: io.Discard}, rejections: new(rejectionReporter), now: time.Now, abort: context.Background()}
		p.o.Properties = &producerconfig.Config{Acks: producerconfig.AcksAll}
		for _, outcome := range outcomes {
			p.line++
			p.tally.send(1)
			switch outcome {
			case 'a':
				p.tally.ack(p.line, 1, false)
			case 'r':
				p.tally.fail(p.line, kerr.InvalidRecord, false)
			case 't':
				p.tally.fail(p.line, producer.ErrTimeout, true)
			}
		}
		err := p.summary(ErrInterrupted)
		if err == nil || !strings.Contains(err.Error(), want) || strings.Contains(outcomes, "f") && strings.Contains(err.Error(), "--from-line") {
			t.Errorf("%s: error = %v, want %q", outcomes, err, want)
		}
	}
}

// A rerun that ends among the stored lines has not seen the new ones. Its user must keep the run name.
func TestOnlyCompleteRerunFindsNothingNew(t *testing.T) {
	for readErr, want := range map[error]string{nil: "nothing new", ErrInterrupted: "at least 1 duplicate"} {
		var out strings.Builder
		p := &produceRun{reporter: &reporter{w: &out}, rejections: new(rejectionReporter), now: time.Now, line: 1}
		p.o.Properties, p.o.KeyRun = producerconfig.Default(), "monday"
		p.tally.send(1)
		p.tally.ack(1, 1, true)
		if err := p.summary(readErr); (err == nil) != (readErr == nil) || !strings.Contains(out.String(), want) {
			t.Errorf("after %v: summary = %q, error = %v, want %q", readErr, out.String(), err, want)
		}
	}
}

// Continuing at a record in doubt could store it twice.
func TestRecordInDoubtGivesNoLineToContinueAt(t *testing.T) {
	for inDoubt, want := range map[bool]string{false: "this run stored nothing", true: "may have been stored"} {
		p := &produceRun{reporter: &reporter{w: io.Discard}, rejections: new(rejectionReporter), now: time.Now, cancel: func() {}, line: 1}
		p.o.Properties = producerconfig.Default()
		p.tally.send(1)
		p.done(1, 1, producer.Metadata{}, &producer.SendError{InDoubt: inDoubt, Err: kerr.InvalidTimestamp})
		if err := p.summary(nil); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("in doubt %v: error = %v, want %q", inDoubt, err, want)
		}
	}
}

// Ctrl-C ends the writer of a pipe too. The end of that input is not the end of its last line.
func TestInterruptedPipeSendsNoPartialLine(t *testing.T) {
	p := &produceRun{o: ProduceOptions{Delimiter: []byte("\n")}, partitions: 1}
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
