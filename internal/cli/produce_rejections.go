package cli

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"sync"

	"github.com/twmb/franz-go/pkg/kerr"
)

// rejectionReporter reports each kind of retriable produce error once.
type rejectionReporter struct {
	reporter *reporter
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
		r.reporter.printf("%s; retrying", r.last)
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
