package produce

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/base/humanize"
	"github.com/oncemq/oncemq/internal/cli/cmdutil"
	"github.com/oncemq/oncemq/internal/kafka/producerconfig"
	"github.com/oncemq/oncemq/producer"
)

// summary reports the totals. It returns an error if readErr ended the input early, a record was
// not acknowledged, a dropped record is not known to equal its original, or an offset was not printed.
// That error says which lines are stored, because a second run of the whole input would store them
// again.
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
	p.reportTotals(took)
	missing := t.sent.records - t.acked.records
	if missing == 0 && readErr == nil { // or else another run name would store the duplicates again
		p.reportNothingNew()
	}
	p.reportUnclear()
	// A failed delivery or write is the cause of the end of the input, and outranks an interruption.
	if (missing > 0 || outErr != nil) && (errors.Is(readErr, errDelivery) || errors.Is(readErr, cmdutil.ErrInterrupted)) {
		readErr = nil
	}
	conflicts := errors.Join(p.conflictError(), p.uncomparedError())
	switch {
	case missing > 0:
		return errors.Join(conflicts, p.deliveryError(missing), outErr, readErr, p.afterFailures())
	case readErr != nil || outErr != nil:
		return errors.Join(conflicts, outErr, readErr, p.continueAt(p.line+1))
	}
	return conflicts
}

// reportTotals says how many records were acknowledged and, on a topic with idempotency keys, how
// many of them are stored. The tally must be locked.
func (p *produceRun) reportTotals(took time.Duration) {
	t := &p.tally

	verb, outcomes := "acknowledged", ""
	if p.o.properties.Acks == producerconfig.AcksNone {
		verb = "sent without acknowledgment (acks=0)"
	} else if p.topicDedups || !t.allStoredLocked() {
		outcomes = "; " + t.outcomesLocked()
	}
	acked := counts{records: t.acked.records - t.rejected.records, bytes: t.acked.bytes - t.rejected.bytes}
	p.reporter.Printf("%s: %s %s, %s%s", p.o.topic, cmdutil.FormatRecords(acked.records), verb, acked.summary(took), outcomes)
}

// deliveryError describes the records that were not acknowledged. The tally must be locked.
func (p *produceRun) deliveryError(missing int64) error {
	t := &p.tally
	err := fmt.Errorf("%s of %s not acknowledged", humanize.Int(missing), cmdutil.FormatRecords(t.sent.records))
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
	if p.o.properties.Acks == producerconfig.AcksNone {
		verb = "sent"
	} else if p.tally.conflicts.count+p.tally.uncompared.count+p.tally.unclear.count > 0 {
		verb = "acknowledged"
	}
	if first := p.o.skipLines + 1; first < next-1 {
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

	// A timeout can wrap this error too, which does not prove a deletion.
	if failure, ok := errors.AsType[*producer.SendError](t.firstErr); ok && failure.Err == kerr.UnknownTopicID {
		return fmt.Errorf("topic %s was deleted during the run, together with the lines that it had stored: "+
			"check it with `oncemq topic describe`, and send the whole input to the new topic", p.o.topic)
	}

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
		return fmt.Errorf("no acknowledgment within delivery.timeout.ms=%d", p.o.properties.DeliveryTimeout.Milliseconds())
	case errors.Is(err, producer.ErrClosed), errors.Is(err, context.Canceled):
		return errors.New("aborted")
	default:
		return err
	}
}

// mayRerun reports whether a second run of the whole input would store no line twice.
func (p *produceRun) mayRerun() bool {
	return (p.o.wantsKeys() || p.sentKeyed && !p.sentUnkeyed) && !p.keysIgnored.Load()
}

// rerunAdvice returns the advice after a failed run that mayRerun.
func (p *produceRun) rerunAdvice() error {
	return fmt.Errorf("to continue, run the same command again within dedup.window.ms=%s: stored lines are dropped as duplicates", p.keys.window)
}

// reportNothingNew says so if every record is known to equal its original. All of the input must have
// been acknowledged, and the tally must be locked.
func (p *produceRun) reportNothingNew() {
	switch t := &p.tally; {
	case t.duplicates == 0 || t.duplicates < t.acked.records:
	case p.o.keyRun != "":
		p.reporter.Printf("nothing new: run %q has already stored these line numbers; other input needs another run name", p.o.keyRun)
	default:
		p.reporter.Printf("nothing new: every record had a known idempotency key")
	}
}

// rejectionReporter reports each kind of retriable produce error once.
type rejectionReporter struct {
	reporter *cmdutil.Reporter
	retries  bool // the producer retries at all

	mu       sync.Mutex
	reported []string // error names, at most one per Kafka error
	last     string   // the last rejection; empty if a batch was stored since
}

// errorHints replace those of Kafka's error descriptions that do not say what to check. They
// apply if the broker gives no reason.
var errorHints = map[string]string{
	kerr.NotEnoughReplicas.Message: "the ISR is smaller than min.insync.replicas, see `oncemq topic describe`; or too many producers",
	kerr.KafkaStorageError.Message: "the disk is full or the partition is corrupt, see the broker's log",
}

// note takes the broker's response for a batch. err is nil if the batch was stored.
func (r *rejectionReporter) note(err *kerr.Error, reason string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if err == nil {
		r.last = ""
		return
	}
	if !err.Retriable || err == kerr.CorruptMessage { // the record fails with it
		return
	}
	name := err.Message
	r.last = "the broker returned " + name + " (" + cmp.Or(reason, errorHints[name], strings.TrimSuffix(err.Description, ".")) + ")"
	// A leader change is routine.
	if r.retries && err != kerr.NotLeaderForPartition && !slices.Contains(r.reported, name) {
		r.reported = append(r.reported, name)
		r.reporter.Printf("%s; retrying", r.last)
	}
}

// addTo appends the last rejection, if any, to err.
func (r *rejectionReporter) addTo(err error) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.last == "" {
		return err
	}
	return fmt.Errorf("%w\n%s", err, r.last)
}
