package errcode

import (
	"context"
	"errors"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/oncemq/oncemq/internal/base/clienterr"
	"github.com/oncemq/oncemq/internal/base/loglimit"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
)

// MessageBytesMax limits an error message, which may quote the request.
const MessageBytesMax = 1 << 10

// Message returns the error message for err, which must not be nil, in a response with code c.
//
// Clients see only text that was written for them: that of the errors in errorCodes, of those from
// package clienterr, and the details appended to either, as in fmt.Errorf("%w: details", err). An
// error that also wraps anything else shows only those parts. If none is left, the message is
// Kafka's description of the code. withheld reports that a cause was left out, which the caller
// should log unless its source has.
func Message(c Code, err error) (text string, withheld bool) {
	var m clientText
	m.add(err)
	if len(m.parts) == 0 {
		return kerr.TypedErrorForCode(int16(c)).Description + " See the broker's log.", true
	}
	return Bound(strings.Join(m.parts, ": ")), m.withheld
}

// Bound shortens a message that quotes the request to MessageBytesMax.
func Bound(text string) string { return loglimit.Shorten(text, MessageBytesMax) }

// clientText collects the parts of an error that clients may see.
type clientText struct {
	parts    []string
	withheld bool
}

func (m *clientText) add(err error) {
	switch causes := unwrap(err); {
	case err == context.DeadlineExceeded:
		m.parts = append(m.parts, "timed out")
	case err == context.Canceled:
		m.parts = append(m.parts, "broker is shutting down")
	case forClients(err):
		m.parts = append(m.parts, err.Error())
	case len(causes) == 0:
		m.withheld = true
	default:
		for _, cause := range causes {
			m.add(cause)
		}
	}
}

// forClients reports whether the whole text of err was written for clients.
func forClients(err error) bool {
	causes := unwrap(err)
	if len(causes) > 0 {
		// Text before the cause names an internal operation, as in "open FILE: cause".
		return !slices.ContainsFunc(causes, func(cause error) bool { return !forClients(cause) }) &&
			strings.HasPrefix(err.Error(), causes[0].Error())
	}
	if errors.Is(err, context.DeadlineExceeded) || errors.Is(err, context.Canceled) {
		return false
	}
	_, mapped := Of(err)
	return mapped || clienterr.Is(err) || errors.Is(err, raftgroup.ErrStopped)
}

// unwrap returns the errors that err wraps directly.
func unwrap(err error) []error {
	if joined, ok := err.(interface{ Unwrap() []error }); ok {
		return joined.Unwrap()
	}
	if cause := errors.Unwrap(err); cause != nil {
		return []error{cause}
	}
	return nil
}
