package producerconfig

import (
	"errors"
	"fmt"

	"github.com/oncemq/oncemq/internal/kafka/clientsecurity"
)

// The topic settings that say whether, under which name and in which scope a topic reads
// idempotency keys.
const (
	DedupBy     = "dedup.by"
	DedupHeader = "dedup.header"
	DedupScope  = "dedup.scope"
)

// ErrKeyIgnored is the cause of a send whose topic would ignore its idempotency key, or may.
var ErrKeyIgnored = errors.New("cannot use idempotency keys")

// KeyHeader returns the name of the header that holds a topic's idempotency keys. by and header are
// the topic's DedupBy and DedupHeader, or empty if it has none. The error wraps ErrKeyIgnored.
func KeyHeader(topic, by, header string) (string, error) {
	switch {
	case by == "header" && header != "":
		return header, nil
	case by == "" || by == "header":
		return "", fmt.Errorf("%w: the broker does not support them; Apache Kafka would store duplicates", ErrKeyIgnored)
	case by == "none":
		return "", fmt.Errorf("%w: the topic has dedup.by=none and would store duplicates; "+
			"run `oncemq topic alter %s --idempotency-keys`", ErrKeyIgnored, topic)
	}
	return "", fmt.Errorf("%w: the topic has dedup.by=%s and would ignore them; they need dedup.by=header", ErrKeyIgnored, by)
}

// KeysDenied returns the error for a principal whose request for a topic's settings was denied. It
// wraps ErrKeyIgnored and denial.
func KeysDenied(topic string, security *clientsecurity.Config, denial error) error {
	return &keysDeniedError{topic, security, denial}
}

type keysDeniedError struct {
	topic    string
	security *clientsecurity.Config
	denial   error
}

// Error implements error.
func (e *keysDeniedError) Error() string {
	return fmt.Sprintf("%v: not authorized to read the topic's dedup.by (DESCRIBE_CONFIGS); %s", ErrKeyIgnored,
		e.security.GrantAdvice("--produce", "--topic", e.topic))
}

// Unwrap returns ErrKeyIgnored and the denial.
func (e *keysDeniedError) Unwrap() []error { return []error{ErrKeyIgnored, e.denial} }
