package cli

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strconv"
	"strings"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/base/humanize"
	"github.com/oncemq/oncemq/internal/kafka/producerconfig"
	"github.com/oncemq/oncemq/producer"
)

// summary reports the totals. It returns an error if readErr ended the input early, a record was
// not acknowledged or its offset was not printed. That error says which lines are stored, because a
// second run of the whole input would store them again.
func (p *produceRun) summary(readErr error) error {
	var outErr error
	if p.out != nil {
		if err := p.out.flush(); err != nil {
			outErr = fmt.Errorf("print offsets: %w", err)
		}
	}
	took := p.now().Sub(p.started)
	p.tally.mu.Lock()
	defer p.tally.mu.Unlock()
	t := &p.tally
	outcome := "acknowledged"
	if p.o.Properties.Acks == producerconfig.AcksNone {
		outcome = "sent without acknowledgment (acks=0)"
	}
	p.reporter.printf("%s: %s %s, %s", p.o.Topic, formatRecords(t.acked.records), outcome, t.acked.summary(took))
	missing := t.sent.records - t.acked.records
	p.reportDuplicates(missing == 0 && readErr == nil)
	if p.expired > 0 {
		p.reporter.printf("warning: %s had already expired under retention.ms=%d", formatRecords(p.expired), p.times.retention)
	}
	// A failed delivery or write is the cause of the end of the input, and outranks an interruption.
	if (missing > 0 || outErr != nil) && (errors.Is(readErr, errDelivery) || errors.Is(readErr, ErrInterrupted)) {
		readErr = nil
	}
	switch {
	case missing > 0:
		return errors.Join(p.deliveryError(missing), outErr, readErr, p.afterFailures())
	case readErr != nil || outErr != nil:
		return errors.Join(outErr, readErr, p.continueAt(p.line+1))
	}
	return nil
}

// deliveryError describes the records that were not acknowledged. The tally must be locked.
func (p *produceRun) deliveryError(missing int64) error {
	t := &p.tally
	err := fmt.Errorf("%s of %s not acknowledged", humanize.Int(missing), formatRecords(t.sent.records))
	if t.firstErr != nil {
		err = fmt.Errorf("%w; first failure at line %d: %w", err, t.first, p.explain(t.firstErr))
	}
	err = p.rejections.addTo(err)
	if (t.unknown > 0 || t.waitingLocked() > 0) && !p.mayRerun() {
		err = fmt.Errorf("%w\nthese records may have been stored: another run has a new producer ID, so resending them can create duplicates", err)
	}
	return err
}

// continueAt returns the advice for a run that stored the lines before next and no others. The
// tally must be locked.
func (p *produceRun) continueAt(next int64) error {
	if p.tally.acked.records == 0 {
		return errors.New("this run stored nothing")
	}
	if p.mayRerun() {
		return p.rerunAdvice()
	}
	return fmt.Errorf("%s, and no later line: to continue without duplicates, add --from-line %d", p.storedBefore(next), next)
}

// storedBefore says that the lines of this run before next are stored.
func (p *produceRun) storedBefore(next int64) string {
	verb := "stored"
	if p.o.Properties.Acks == producerconfig.AcksNone {
		verb = "sent"
	}
	if first := p.o.SkipLines + 1; first < next-1 {
		return fmt.Sprintf("this run %s lines %d to %d", verb, first, next-1)
	}
	return fmt.Sprintf("this run %s line %d", verb, next-1)
}

// rangesPerLine keeps a line of the list of failures within the limit for a message.
const rangesPerLine = 50

// afterFailures returns the advice for a run with unacknowledged records, or nil if the client has
// not reported all of them. The tally must be locked.
func (p *produceRun) afterFailures() error {
	t := &p.tally
	if p.mayRerun() && (t.unknown > 0 || t.waitingLocked() > 0 || t.acked.records > 0) {
		return p.rerunAdvice()
	}
	if t.waitingLocked() > 0 {
		return nil
	}
	// The failures are the last records sent unless another partition has stored later ones.
	if t.unknown == 0 && t.lastAcked < t.first {
		return p.continueAt(t.first)
	}
	var lines []error
	for chunk := range slices.Chunk(lineRanges(t.failed), rangesPerLine) {
		lines = append(lines, errors.New("lines not acknowledged: "+strings.Join(chunk, ", ")))
	}
	return errors.Join(errors.Join(lines...), fmt.Errorf("all other lines up to line %d were acknowledged, and no later line was sent: "+
		"check with `oncemq consume` which of the listed lines are missing, send those, then add --from-line %d", p.line, p.line+1))
}

// lineRanges sorts lines and formats each run of consecutive ones, as in "3" and "7-9".
func lineRanges(lines []int64) []string {
	slices.Sort(lines)
	var ranges []string
	for len(lines) > 0 {
		n := 1
		for n < len(lines) && lines[n] == lines[n-1]+1 {
			n++
		}
		text := strconv.FormatInt(lines[0], 10)
		if n > 1 {
			text += "-" + strconv.FormatInt(lines[n-1], 10)
		}
		ranges, lines = append(ranges, text), lines[n:]
	}
	return ranges
}

// explain returns the cause of a failed send in the command's terms.
func (p *produceRun) explain(err error) error {
	if failure, ok := errors.AsType[*producer.SendError](err); ok {
		err = failure.Err
	}
	network, _ := errors.AsType[*net.OpError](err)
	switch {
	case network != nil:
		return fmt.Errorf("broker unreachable (%s)", adminclient.NetworkCause(network))
	case errors.Is(err, producer.ErrTimeout):
		return fmt.Errorf("no acknowledgment within delivery.timeout.ms=%d", p.o.Properties.DeliveryTimeout.Milliseconds())
	case errors.Is(err, producer.ErrClosed), errors.Is(err, context.Canceled):
		return errors.New("aborted")
	default:
		return err
	}
}
