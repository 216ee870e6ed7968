package history

import (
	"fmt"

	"github.com/oncemq/oncemq/internal/kafka/batch"
)

// Kind is a kind of violation.
type Kind string

// The kinds of violation, which the package comment describes.
const (
	Lost         Kind = "lost"
	Duplicate    Kind = "duplicate"
	Phantom      Kind = "phantom"
	WrongOffset  Kind = "wrong offset"
	Reordered    Kind = "reordered"
	Divergent    Kind = "divergent"
	Gap          Kind = "gap"
	Torn         Kind = "torn"
	Contradicted Kind = "contradicted"
	Stale        Kind = "stale"
)

// Example is the evidence of one violation.
type Example struct {
	Place   string // set by Result.WithPrefix
	Kind    Kind
	Value   *Value         // nil if the violation concerns only offsets
	Detail  string         // a sentence about Value without its subject, or a whole one
	Offsets []batch.Offset // those that Detail names, in that order
}

// newExample formats the detail, and takes the offsets from args.
func newExample(kind Kind, value *Value, format string, args ...any) Example {
	e := Example{Kind: kind, Value: value, Detail: fmt.Sprintf(format, args...)}
	for _, arg := range args {
		if offset, ok := arg.(batch.Offset); ok {
			e.Offsets = append(e.Offsets, offset)
		}
	}
	return e
}

// String formats the example on one line.
func (e Example) String() string {
	text := e.Place + string(e.Kind) + ": "
	if e.Value != nil {
		text += e.Value.String() + " "
	}
	return text + e.Detail
}
