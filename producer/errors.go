package producer

import (
	"errors"
	"fmt"
	"strings"
	"unicode"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/oncemq/oncemq/internal/kafka/clientsecurity"
	"github.com/oncemq/oncemq/internal/kafka/producerconfig"
)

// The outcomes of a failed send. Its error matches exactly one of them with [errors.Is].
var (
	// ErrNotStored means that the record is not in the log and never will be.
	ErrNotStored = errors.New("record not stored")
	// ErrInDoubt means that the record may be in the log, or may still get there.
	ErrInDoubt = errors.New("record may have been stored")
)

// Causes that the error of a failed send can match in addition to its outcome.
var (
	// ErrClosed means that the producer was closed.
	ErrClosed = errors.New("producer closed")
	// ErrTimeout means that max.block.ms or delivery.timeout.ms has passed. If the caller's context
	// ends first, the cause is the context's error instead.
	ErrTimeout = errors.New("timed out")
	// ErrAuthentication means that the TLS or SASL configuration does not fit the brokers', as with
	// a wrong password, an unknown CA or a missing login.
	ErrAuthentication = errors.New("authentication failed")
	// ErrAuthorization means that the ACLs do not let the user write to the topic, or read it for
	// [Producer.LookupKey]. The outcome is [ErrInDoubt] if an earlier attempt may have stored the
	// record.
	ErrAuthorization = errors.New("not authorized")
	// ErrKeyIgnored means that the record has an idempotency key, and that its topic does not exist,
	// lacks dedup.by=header, or has settings that the user may not read. The outcome is
	// [ErrNotStored].
	ErrKeyIgnored = producerconfig.ErrKeyIgnored
	// ErrConflict means that the topic has the record's idempotency key with another Key or Value,
	// and has rejected the record. Sending it again fails too, until the key expires. The outcome is
	// [ErrNotStored], unless a response was lost.
	ErrConflict = errors.New("idempotency key conflict")
)

// ConfigError is the error of [New] for a property that is missing, invalid, unsupported or in
// conflict with another one.
type ConfigError struct {
	Key   string // the property's name
	Value string // its value; empty if it may be a secret, as for sasl.*, ssl.* and unknown names
	Rule  string // what is wrong, and what is valid
}

// Error names the key, the value and the rule.
func (e *ConfigError) Error() string {
	if e.Value == "" {
		return fmt.Sprintf("producer property %q: %s", e.Key, e.Rule)
	}
	return fmt.Sprintf("producer property %s=%q: %s", e.Key, e.Value, e.Rule)
}

// SendError is the error of a failed send.
type SendError struct {
	Topic string
	// InDoubt tells whether the error matches [ErrInDoubt] or [ErrNotStored].
	InDoubt bool
	// Code is the Kafka error code of the cause, or 0 if it has none. An oversized record has 10
	// (MESSAGE_TOO_LARGE), whether the producer or the broker rejects it.
	Code int16
	// Err is the cause.
	Err error

	report *FlushError // set if a flush returns this error as its only failure
}

func newSendError(topic string, inDoubt bool, cause error) *SendError {
	e := &SendError{Topic: topic, InDoubt: inDoubt, Err: cause}
	if kafkaErr, ok := errors.AsType[*kerr.Error](cause); ok {
		e.Code = kafkaErr.Code
	}
	return e
}

// Error names the topic, the outcome and the cause.
func (e *SendError) Error() string {
	return fmt.Sprintf("send to topic %q: %v: %v", e.Topic, e.outcome(), e.Err)
}

// Is matches the outcome, [ErrInDoubt] or [ErrNotStored], and the causes [ErrAuthentication] and
// [ErrAuthorization].
func (e *SendError) Is(target error) bool {
	return target == e.outcome() || target == ErrAuthentication && isRefusal(e.Err) || target == ErrAuthorization && clientsecurity.Denied(e.Err)
}

// As lets [errors.As] find the [*FlushError] if e is the only failure that a flush reports.
func (e *SendError) As(target any) bool {
	report, ok := target.(**FlushError)
	if !ok || e.report == nil {
		return false
	}
	*report = e.report
	return true
}

// Unwrap returns the cause.
func (e *SendError) Unwrap() error { return e.Err }

func (e *SendError) outcome() error {
	if e.InDoubt {
		return ErrInDoubt
	}
	return ErrNotStored
}

// withProblem adds the last problem with the brokers, if any, to the error that ended a wait. The
// problem's own timeouts are not the caller's, so only a Kafka error or a refusal stays in the
// chain.
func withProblem(err, problem error) error {
	if _, isKafka := errors.AsType[*kerr.Error](problem); isKafka || isRefusal(problem) {
		return fmt.Errorf("%w; last error: %w", err, problem)
	}
	if problem != nil {
		return fmt.Errorf("%w; last error: %s", err, problem.Error())
	}
	return err
}

// reasonRunesMax limits the part of a broker's message that an error keeps.
const reasonRunesMax = 400

// reasonOf returns a broker's error message as one printable line, or "" if there is none.
func reasonOf(message *string) string {
	if message == nil {
		return ""
	}
	return strings.Map(func(r rune) rune {
		if unicode.IsPrint(r) {
			return r
		}
		return unicode.ReplacementChar
	}, fmt.Sprintf("%.*s", reasonRunesMax, *message))
}

// reasonedError is a Kafka error with the broker's message in place of the code's description.
// One code can have many causes.
type reasonedError struct {
	code   *kerr.Error
	reason string
}

func withReason(code *kerr.Error, reason string) error {
	if reason == "" {
		return code
	}
	return &reasonedError{code, reason}
}

func (e *reasonedError) Error() string { return e.code.Message + ": " + e.reason }

func (e *reasonedError) Unwrap() error { return e.code }
