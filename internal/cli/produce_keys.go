package cli

import (
	"fmt"
	"strconv"

	"github.com/oncemq/oncemq/internal/cli/recordfmt"
	"github.com/oncemq/oncemq/internal/kafka/clientsecurity"
	"github.com/oncemq/oncemq/internal/kafka/producerconfig"
)

// keySettings holds a topic's dedup.header and dedup.window.ms.
type keySettings struct{ header, window string }

// wantsKeys reports whether each line gets an idempotency key.
func (o *ProduceOptions) wantsKeys() bool { return o.KeyRun != "" || o.Input.KeyField != "" }

// loadKeys checks that the topic uses idempotency keys, so that a mistake shows before the input is
// read. The producer keeps checking. readErr is the failure to read the topic's settings.
func (p *produceRun) loadKeys(setting func(name string) string, readErr error) (err error) {
	switch {
	case clientsecurity.Denied(readErr):
		return fmt.Errorf("topic %s: %w", p.o.Topic, producerconfig.KeysDenied(p.o.Topic, p.o.Brokers.Security, readErr))
	case readErr != nil:
		return readErr
	}
	if p.keys.header, err = producerconfig.KeyHeader(p.o.Topic, setting(producerconfig.DedupBy), setting(producerconfig.DedupHeader)); err != nil {
		return fmt.Errorf("topic %s: %w", p.o.Topic, err)
	}
	for _, h := range p.o.Headers {
		if h.Key == p.keys.header {
			return fmt.Errorf("--header %s conflicts with the idempotency keys, which topic %s reads from that header", h.Key, p.o.Topic)
		}
	}
	p.keys.window = setting("dedup.window.ms")
	return nil
}

// idempotencyKey returns the key of the next line, whose record has the given value.
func (p *produceRun) idempotencyKey(value []byte) (string, error) {
	if p.o.KeyRun != "" {
		return p.o.KeyRun + ":" + strconv.FormatInt(p.line+1, 10), nil
	}
	return recordfmt.IdempotencyKey(value, p.o.Input.KeyField)
}

// mayRerun reports whether a second run of the whole input would store no line twice.
func (p *produceRun) mayRerun() bool { return p.o.wantsKeys() && !p.keysIgnored.Load() }

// rerunAdvice returns the advice after a failed run that mayRerun.
func (p *produceRun) rerunAdvice() error {
	return fmt.Errorf("to continue, run the same command again within dedup.window.ms=%s: stored lines are dropped as duplicates", p.keys.window)
}

// reportDuplicates says how many acknowledged records are known not to be stored again.
// complete means that all of the input was acknowledged. The tally must be locked.
func (p *produceRun) reportDuplicates(complete bool) {
	switch t := &p.tally; {
	case t.duplicates == 0:
	case t.duplicates < t.acked.records || !complete: // another run name would store them twice
		p.reporter.printf("at least %s dropped by idempotency key", FormatCount(t.duplicates, "duplicate"))
	case p.o.KeyRun != "":
		p.reporter.printf("nothing new: run %q has already stored these line numbers; other input needs another run name", p.o.KeyRun)
	default:
		p.reporter.printf("nothing new: every record was a duplicate")
	}
}
