package adminclient

import (
	"errors"
	"fmt"

	"github.com/oncemq/oncemq/internal/base/humanize"
)

// failuresPerCause limits the items that are named for one cause. The others are counted.
const failuresPerCause = 10

// Failures collects what an operation could not do. The zero value is empty.
type Failures struct {
	named  []error
	counts map[string]int // by cause
	causes []string       // those above failuresPerCause, in order
	firsts []failure      // the first of each cause
}

type failure struct {
	operation string // empty if the cause names it
	cause     error
}

// Add records that the operation that format describes failed, unless cause is nil.
func (f *Failures) Add(cause error, format string, args ...any) {
	if cause == nil {
		return
	}
	if f.counts == nil {
		f.counts = make(map[string]int)
	}
	cause = Simplify(cause)
	text := cause.Error()
	f.counts[text]++
	if f.counts[text] == 1 {
		f.firsts = append(f.firsts, failure{fmt.Sprintf(format, args...), cause})
	}
	switch {
	case f.counts[text] <= failuresPerCause:
		f.named = append(f.named, fmt.Errorf("%s: %w", fmt.Sprintf(format, args...), cause))
	case f.counts[text] == failuresPerCause+1:
		f.causes = append(f.causes, text)
	}
}

// AddError records an error that names its own item, unless it is nil.
func (f *Failures) AddError(err error) {
	if err != nil {
		f.named, f.firsts = append(f.named, err), append(f.firsts, failure{cause: err})
	}
}

// Err returns the failures as one error with a line for each, or nil if there are none.
func (f *Failures) Err() error {
	var counted []error
	for _, cause := range f.causes {
		counted = append(counted, fmt.Errorf("and %s more: %s", humanize.Int(int64(f.counts[cause]-failuresPerCause)), cause))
	}
	return errors.Join(errors.Join(f.named...), errors.Join(counted...))
}

// Summary is Err with one line for each cause, which names only the first item.
func (f *Failures) Summary() error {
	var lines []error
	for _, first := range f.firsts {
		if first.operation == "" {
			lines = append(lines, first.cause)
		} else if more := f.counts[first.cause.Error()] - 1; more > 0 {
			lines = append(lines, fmt.Errorf("%s and %s more: %w", first.operation, humanize.Int(int64(more)), first.cause))
		} else {
			lines = append(lines, fmt.Errorf("%s: %w", first.operation, first.cause))
		}
	}
	return errors.Join(lines...)
}

// AddChange records that item was not changed, or may have been. done is a past participle.
func (f *Failures) AddChange(cause error, item any, done string) {
	if OutcomeUnknown(cause) {
		f.Add(cause, "%v may or may not be %s", item, done)
	} else {
		f.Add(cause, "%v was not %s", item, done)
	}
}
