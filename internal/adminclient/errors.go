package adminclient

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"strings"
	"syscall"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/internal/base/humanize"
	"github.com/oncemq/oncemq/internal/kafka/clientsecurity"
	"github.com/oncemq/oncemq/internal/kafka/wire"
)

// The errors that Simplify returns.
var (
	ErrInterrupted   = errors.New("interrupted")
	ErrTimedOut      = errors.New("request timed out")
	ErrUnreachable   = errors.New("broker unreachable")
	ErrNoLeader      = errors.New("no leader: too few of the partition's replicas are up; see `oncemq topic describe --unavailable`")
	ErrNoCoordinator = errors.New("no coordinator: too few replicas of the offsets topic are up; see `oncemq topic describe " + OffsetsTopic + "`")
)

// Simplify returns the first error of a sharded request, with a short text for a missing
// coordinator or leader, an interruption, a timeout or a network error.
func Simplify(err error) error {
	if _, unsent := errors.AsType[unsentError](err); unsent {
		return err
	}
	if shardErrs, ok := errors.AsType[*kadm.ShardErrors](err); ok && len(shardErrs.Errs) > 0 {
		err = shardErrs.Errs[0].Err
	}
	switch {
	case errors.Is(err, kerr.CoordinatorNotAvailable):
		return ErrNoCoordinator
	case errors.Is(err, kerr.LeaderNotAvailable):
		return ErrNoLeader
	case errors.Is(err, context.Canceled):
		return ErrInterrupted
	case TimedOut(err):
		return ErrTimedOut
	}
	_, closed := errors.AsType[*kgo.ErrFirstReadEOF](err)
	if _, network := errors.AsType[*net.OpError](err); network || closed {
		return fmt.Errorf("%w: %s", ErrUnreachable, NetworkCause(err))
	}
	return err
}

// OutcomeUnknown reports whether a change that failed with err may have been applied, or still be.
func OutcomeUnknown(err error) bool {
	_, unsent := errors.AsType[unsentError](err)
	_, retried := errors.AsType[RetriesExhaustedError](err)
	err = Simplify(err)
	return !unsent && (retried || errors.Is(err, ErrTimedOut) || errors.Is(err, kerr.RequestTimedOut) || errors.Is(err, ErrInterrupted))
}

// BrokerError returns the broker's error message text as an error, or err if there is no message.
func BrokerError(err error, text string) error {
	if err == nil || text == "" {
		return err
	}
	if errors.Is(err, kerr.RequestTimedOut) {
		return fmt.Errorf("%w (%s)", ErrTimedOut, text)
	}
	if _, named := errors.AsType[*DeniedError](err); named {
		return err
	}
	if clientsecurity.Denied(err) || errors.Is(err, kerr.SecurityDisabled) {
		return CodedError{text, err}
	}
	return errors.New(text)
}

// CodedError is a specific message that keeps its error code, for example so that a command can name
// the missing ACL.
type CodedError struct {
	text string
	code error
}

// WithMessage returns a CodedError that wraps code.
func WithMessage(code error, text string) error { return CodedError{text, code} }

func (e CodedError) Error() string { return e.text }

func (e CodedError) Unwrap() error { return e.code }

// IsUnreachable reports whether err means that a broker did not respond.
func IsUnreachable(err error) bool {
	_, network := errors.AsType[*net.OpError](err)
	return network || errors.Is(err, context.DeadlineExceeded) || kgo.IsRetryableBrokerErr(err)
}

// isTransient reports whether a request that failed with err may succeed later.
func isTransient(err error) bool { return err != nil && (kerr.IsRetriable(err) || IsUnreachable(err)) }

// NetworkCause returns a short explanation of a connection error.
func NetworkCause(err error) string {
	dns, _ := errors.AsType[*net.DNSError](err)
	closed, _ := errors.AsType[*kgo.ErrFirstReadEOF](err)
	switch {
	case dns != nil:
		return "cannot resolve " + dns.Name
	case closed != nil:
		return "connection closed immediately; the node may be starting or at a connection limit, or the port may require TLS or a login"
	case errors.Is(err, io.EOF), errors.Is(err, syscall.ECONNRESET):
		return "the node closed the connection; it may be restarting or at a connection limit"
	case errors.Is(err, syscall.ECONNREFUSED):
		return "connection refused"
	case TimedOut(err):
		return "timed out"
	case strings.Contains(err.Error(), "HTTP response"): // franz-go has no error type for this
		return "the port speaks HTTP, not the Kafka protocol"
	case strings.Contains(err.Error(), "tls alert"):
		return "the port requires TLS"
	default:
		return err.Error()
	}
}

// TimedOut reports whether err means that a deadline has passed.
func TimedOut(err error) bool {
	return errors.Is(err, context.DeadlineExceeded) || errors.Is(err, os.ErrDeadlineExceeded)
}

// failuresPerCause limits the items that are named for one cause. The others are counted.
const failuresPerCause = 10

// Failures collects what an operation could not do. The zero value is empty.
type Failures struct {
	// Hidden means that a listing has left out items which the caller may not describe. That is no
	// failure, and only OnceMQ reports it.
	Hidden bool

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
	text := kindOf(cause)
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

// kindOf returns the text by which failures are counted. Denials of one right are alike, whichever
// resources they name.
func kindOf(cause error) string {
	if denied, ok := errors.AsType[*DeniedError](cause); ok {
		return wire.Needs(denied.Operation, denied.Type)
	}
	return cause.Error()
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
		} else if more := f.counts[kindOf(first.cause)] - 1; more > 0 {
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
