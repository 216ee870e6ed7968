package adminclient

import (
	"errors"
	"fmt"
	"slices"

	"github.com/oncemq/oncemq/internal/base/humanize"
)

// failuresPerCause limits the items that are named for one cause. The others are counted.
const failuresPerCause = 10

// Failures collects what an operation could not do. The zero value is empty.
type Failures struct {
	named  []error
	counts map[string]int // by cause
	causes []string       // those above failuresPerCause, in order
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
	switch f.counts[text]++; {
	case f.counts[text] <= failuresPerCause:
		f.named = append(f.named, fmt.Errorf("%s: %w", fmt.Sprintf(format, args...), cause))
	case f.counts[text] == failuresPerCause+1:
		f.causes = append(f.causes, text)
	}
}

// AddError records an error that names its own item, unless it is nil.
func (f *Failures) AddError(err error) {
	if err != nil {
		f.named = append(f.named, err)
	}
}

// Err returns the failures as one error with a line for each, or nil if there are none.
func (f *Failures) Err() error {
	return errors.Join(f.all()...)
}

// Lines returns the text of each line of Err.
func (f *Failures) Lines() []string {
	var lines []string
	for _, err := range f.all() {
		lines = append(lines, err.Error())
	}
	return lines
}

func (f *Failures) all() []error {
	all := slices.Clone(f.named)
	for _, cause := range f.causes {
		all = append(all, fmt.Errorf("and %s more: %s", humanize.Int(int64(f.counts[cause]-failuresPerCause)), cause))
	}
	return all
}

// AddChange records that item was not changed, or may have been. done is a past participle.
func (f *Failures) AddChange(cause error, item any, done string) {
	if OutcomeUnknown(cause) {
		f.Add(cause, "%v may or may not be %s", item, done)
	} else {
		f.Add(cause, "%v was not %s", item, done)
	}
}
