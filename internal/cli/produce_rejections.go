package cli

import (
	"cmp"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"sync"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
)

// rejectionLogger reports each kind of retriable produce error once. franz-go has no hook for these
// responses, so it extracts the error names from the client's debug log.
type rejectionLogger struct {
	reporter *reporter

	mu       sync.Mutex
	reported []string // error names, at most one per Kafka error
	last     string   // the last rejection; empty if a batch was stored since
}

// retrying matches an error's name and description in the client's log of a produce response.
var retrying = regexp.MustCompile(`retrying@[-\d,]+\((\w+): (.*?)\.?\)}`)

// errorHints replace those of Kafka's error descriptions that do not say what to check.
var errorHints = map[string]string{
	kerr.NotEnoughReplicas.Message: "the ISR is smaller than min.insync.replicas, see `oncemq topic describe`; or too many producers",
	kerr.KafkaStorageError.Message: "the disk is full or the partition is corrupt, see the broker's log",
}

// Level implements kgo.Logger.
func (*rejectionLogger) Level() kgo.LogLevel { return kgo.LogLevelDebug }

// Log implements kgo.Logger.
func (r *rejectionLogger) Log(_ kgo.LogLevel, message string, pairs ...any) {
	if message != "produced" || len(pairs) == 0 {
		return
	}
	response, _ := pairs[len(pairs)-1].(string)
	r.mu.Lock()
	defer r.mu.Unlock()
	if strings.Contains(response, "=>") { // part of a stored batch's offset range
		r.last = ""
	}
	for _, found := range retrying.FindAllStringSubmatch(response, -1) {
		name := found[1]
		r.last = "the broker returned " + name + " (" + cmp.Or(errorHints[name], found[2]) + ")"
		if name != kerr.NotLeaderForPartition.Message && !slices.Contains(r.reported, name) {
			// a leader change is routine
			r.reported = append(r.reported, name)
			r.reporter.printf("%s; retrying", r.last)
		}
	}
}

// addTo appends the last rejection, if any, to err.
func (r *rejectionLogger) addTo(err error) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.last == "" {
		return err
	}
	return fmt.Errorf("%w\n%s", err, r.last)
}
