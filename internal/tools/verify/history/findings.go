package history

import (
	"fmt"

	"github.com/oncemq/oncemq/internal/kafka/batch"
)

// MaxEvidence limits the evidence that Findings keep for each kind of violation.
const MaxEvidence = 5

// Findings are the violations in a topic, in the form that all workloads report. The zero value has
// none.
type Findings struct {
	Violations map[Kind]int // only the kinds that occurred
	Evidence   []Evidence   // the first few of each kind
}

// Evidence describes one violation.
type Evidence struct {
	Kind      Kind
	Partition int32
	// ProducerID and Sequence identify the record. Each is -1 if it is unknown.
	ProducerID batch.ProducerID
	Sequence   batch.Sequence
	Detail     string         // a sentence about that record without its subject, or a whole one
	Offsets    []batch.Offset // those that Detail names, in that order
}

// String formats the evidence on one line.
func (e Evidence) String() string {
	subject := ""
	if e.ProducerID >= 0 {
		subject = fmt.Sprintf("producer ID %d ", e.ProducerID)
	}
	if e.Sequence >= 0 {
		subject += fmt.Sprintf("sequence %d ", e.Sequence)
	}
	return fmt.Sprintf("partition %d: %s%s", e.Partition, subject, e.Detail)
}

// Add counts one violation, and shows it without a producer ID or a sequence.
func (f *Findings) Add(kind Kind, partition int32, offsets []batch.Offset, format string, args ...any) {
	f.Count(kind, 1)
	f.Show(Evidence{kind, partition, -1, -1, fmt.Sprintf(format, args...), offsets})
}

// Count adds n violations of a kind.
func (f *Findings) Count(kind Kind, n int) {
	if f.Violations == nil {
		f.Violations = make(map[Kind]int)
	}
	if n > 0 {
		f.Violations[kind] += n
	}
}

// Show keeps e unless its kind has enough evidence.
func (f *Findings) Show(e Evidence) {
	shown := 0
	for _, other := range f.Evidence {
		if other.Kind == e.Kind {
			shown++
		}
	}
	if shown < MaxEvidence {
		f.Evidence = append(f.Evidence, e)
	}
}
