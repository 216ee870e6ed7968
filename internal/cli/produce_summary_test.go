package cli

import (
	"context"
	"io"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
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
		p := &producer{reporter: &reporter{w: io.Discard}, rejections: new(rejectionLogger), now: time.Now, abort: context.Background()}
		p.o.Properties = &ProducerProperties{acks: acksAll}
		for _, outcome := range outcomes {
			p.line++
			p.tally.send(1)
			switch outcome {
			case 'a':
				p.tally.ack(p.line, 1)
			case 'r':
				p.tally.fail(p.line, kerr.InvalidRecord, false)
			case 't':
				p.tally.fail(p.line, kgo.ErrRecordTimeout, true)
			}
		}
		err := p.summary(ErrInterrupted)
		if err == nil || !strings.Contains(err.Error(), want) || strings.Contains(outcomes, "f") && strings.Contains(err.Error(), "--from-line") {
			t.Errorf("%s: error = %v, want %q", outcomes, err, want)
		}
	}
}

// Without idempotence the broker stores the batches behind a rejected one, although the client fails
// them with its error. Continuing at the first failure would store them twice.
func TestUncertainRejectionGivesNoLineToContinueAt(t *testing.T) {
	for _, c := range []struct {
		idempotence bool
		err         error
		want        string
	}{
		{true, kerr.InvalidTimestamp, "this run stored nothing"},
		{true, kerr.UnknownServerError, "may have been stored"},
		{false, kerr.InvalidTimestamp, "may have been stored"},
	} {
		p := &producer{reporter: &reporter{w: io.Discard}, rejections: new(rejectionLogger), now: time.Now, abort: t.Context(), cancel: func() {}, line: 1}
		p.o.Properties = &ProducerProperties{acks: acksAll, idempotence: c.idempotence}
		p.tally.send(1)
		p.done(1, 1, nil, c.err)
		if err := p.summary(nil); err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%+v: error = %v", c, err)
		}
	}
}

// Ctrl-C ends the writer of a pipe too. The end of that input is not the end of its last line.
func TestInterruptedPipeSendsNoPartialLine(t *testing.T) {
	p := &producer{o: ProduceOptions{Delimiter: []byte("\n")}, partitions: 1}
	p.limits.record.bytes = 1000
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
