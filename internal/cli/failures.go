package cli

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/oncemq/oncemq/internal/kafka/clientsecurity"
)

// failuresPerCause limits the items that are named for one cause. The others are counted.
const failuresPerCause = 10

// failures collects what a command could not do. The zero value is empty.
type failures struct {
	named  []error
	counts map[string]int // by cause
	causes []string       // those above failuresPerCause, in order
}

// add records that the operation that format describes failed, unless cause is nil.
func (f *failures) add(cause error, format string, args ...any) {
	if cause == nil {
		return
	}
	if f.counts == nil {
		f.counts = make(map[string]int)
	}
	cause = simplifyError(cause)
	text := cause.Error()
	switch f.counts[text]++; {
	case f.counts[text] <= failuresPerCause:
		f.named = append(f.named, fmt.Errorf("%s: %w", fmt.Sprintf(format, args...), cause))
	case f.counts[text] == failuresPerCause+1:
		f.causes = append(f.causes, text)
	}
}

// addError records an error that names its own item, unless it is nil.
func (f *failures) addError(err error) {
	if err != nil {
		f.named = append(f.named, err)
	}
}

// err returns the failures as one error with a line for each, or nil if there are none.
func (f *failures) err() error {
	var counted []error
	for _, cause := range f.causes {
		counted = append(counted, fmt.Errorf("and %s more: %s", formatInt(int64(f.counts[cause]-failuresPerCause)), cause))
	}
	return errors.Join(errors.Join(f.named...), errors.Join(counted...))
}

var errTimedOut = errors.New("request timed out")

// outcomeUnknown reports whether a change that failed with err may have been applied, or still be.
func outcomeUnknown(err error) bool {
	_, unsent := errors.AsType[unsentError](err)
	_, retried := errors.AsType[retriesExhaustedError](err)
	err = simplifyError(err)
	return !unsent && (retried || errors.Is(err, errTimedOut) || errors.Is(err, kerr.RequestTimedOut) || errors.Is(err, ErrInterrupted))
}

// addChange records that item was not changed, or may have been. done is a past participle.
func (f *failures) addChange(cause error, item any, done string) {
	if outcomeUnknown(cause) {
		f.add(cause, "%v may or may not be %s", item, done)
	} else {
		f.add(cause, "%v was not %s", item, done)
	}
}

// adviseIfUnknown adds a line to the error of a change to topic if its outcome is unknown.
func adviseIfUnknown(err error, topic string) error {
	if !outcomeUnknown(err) {
		return err
	}
	return fmt.Errorf("%w\nthe outcome is unknown: check with `oncemq topic describe %s`", err, topic)
}

// simplifyError returns the first error of a sharded request, with a short text for a missing
// coordinator or leader, an interruption, a timeout or a network error.
func simplifyError(err error) error {
	if _, unsent := errors.AsType[unsentError](err); unsent {
		return err
	}
	if shardErrs, ok := errors.AsType[*kadm.ShardErrors](err); ok && len(shardErrs.Errs) > 0 {
		err = shardErrs.Errs[0].Err
	}
	switch {
	case errors.Is(err, kerr.CoordinatorNotAvailable):
		return errNoCoordinator
	case errors.Is(err, kerr.LeaderNotAvailable):
		return errNoLeader
	case errors.Is(err, context.Canceled):
		return ErrInterrupted
	case errors.Is(err, context.DeadlineExceeded), errors.Is(err, os.ErrDeadlineExceeded):
		return errTimedOut
	}
	if _, unavailable := errors.AsType[*net.OpError](err); unavailable {
		return errors.New("broker unreachable: " + networkCause(err))
	}
	return err
}

// brokerError returns the broker's error message text as an error, or err if there is no message.
func brokerError(err error, text string) error {
	if err == nil || text == "" {
		return err
	}
	if errors.Is(err, kerr.RequestTimedOut) {
		return fmt.Errorf("%w (%s)", errTimedOut, text)
	}
	if clientsecurity.Denied(err) {
		return deniedError{text, err}
	}
	return errors.New(text)
}

// deniedError is a broker's message that keeps its error code, so that the command can name the
// missing ACL.
type deniedError struct {
	text string
	code error
}

func (e deniedError) Error() string { return e.text }
func (e deniedError) Unwrap() error { return e.code }
