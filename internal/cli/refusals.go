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

// refusals tells a person, once for each reason, why brokers do not take records that the client sends again. The client has no
// hook for such answers: only its log has them, by the name of the error.
type rejectionLogger struct {
	reporter *reporter

	mu       sync.Mutex
	reported []string // no more than Kafka has errors
	last     string   // "": records were taken since
}

// retrying finds the name and the description of the error in what the client logs of an answer.
var retrying = regexp.MustCompile(`retrying@[-\d,]+\((\w+): (.*?)\.?\)}`)

// meanings replace Kafka's descriptions where those do not say what to look at.
var errorHints = map[string]string{
	kerr.NotEnoughReplicas.Message: "fewer replicas in sync than min.insync.replicas, see `oncemq topic describe`; or too many producers",
	kerr.KafkaStorageError.Message: "its disk is full or the partition is damaged, see its log",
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
	if strings.Contains(response, "=>") { // between the offsets of a stored batch
		r.last = ""
	}
	for _, found := range retrying.FindAllStringSubmatch(response, -1) {
		name := found[1]
		r.last = "the broker answered " + name + " (" + cmp.Or(errorHints[name], found[2]) + ")"
		if name != kerr.NotLeaderForPartition.Message && !slices.Contains(r.reported, name) { // a new leader is not worth a word
			r.reported = append(r.reported, name)
			r.reporter.printf("%s: trying again", r.last)
		}
	}
}

// addTo adds the last refusal to an error, if there is one.
func (r *rejectionLogger) addTo(err error) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.last == "" {
		return err
	}
	return fmt.Errorf("%w\n%s", err, r.last)
}
