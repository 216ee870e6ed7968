// Package difference has the result of comparing mirrors with their source. The parts of that
// comparison only read, and return what differs. The copier resolves what it can, and stores the rest
// in the checkpoint. A planned promotion resolves nothing, and waits until nothing differs.
package difference

import (
	"context"
	"errors"
	"fmt"

	"github.com/oncemq/oncemq/internal/kafka/adminapi"
)

// Difference is something that an application would miss on the destination.
type Difference struct {
	adminapi.Difference
	// Topic is the mirror whose checkpoints list the difference, or "" for all mirrors. The text must
	// name its subject either way.
	Topic string
	// Resolve makes the destination equal, and is nil if only an operator can. The copier calls it
	// only once it knows that the source has lost no data, concurrently with those of other
	// differences. An error other than ErrInProgress holds back the checkpoint.
	Resolve func(context.Context) error
}

// ErrInProgress is the result of a Resolve whose effect takes time. The difference is listed until a
// later comparison no longer finds it.
var ErrInProgress = errors.New("in progress")

// New returns a difference that only an operator can resolve.
func New(kind adminapi.DifferenceKind, topic, format string, args ...any) Difference {
	return Difference{Difference: adminapi.Difference{Kind: kind, Text: fmt.Sprintf(format, args...)}, Topic: topic}
}

// ResolvedBy returns the difference with a Resolve function.
func (d Difference) ResolvedBy(resolve func(context.Context) error) Difference {
	d.Resolve = resolve
	return d
}
