package producerconfig

import (
	"errors"
	"log/slog"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/internal/kafka/clientsecurity"
)

// ErrStopped is the cause for records that are not sent because of Options.StopAtFailure.
var ErrStopped = errors.New("an earlier record failed")

// ErrPinned is the cause for records that are not sent because of Options.Pin.
var ErrPinned = errors.New("stopped sending")

// Pin restricts where and until when a producer writes. It is checked as each request is written to
// its connection, and so covers retries and a process that was paused. It needs acks=1 or acks=all.
type Pin struct {
	ClusterID string
	TopicID   [16]byte
	// Expired reports whether it is too late to write. It must be safe for concurrent use.
	Expired func() bool
}

// Options is what a producer.Option changes. Only Logger and Security have public options.
// OnceMQ's commands set the other fields, which keeps their needs out of the public API.
type Options struct {
	Logger   *slog.Logger
	Security clientsecurity.Layers
	// Invalid, if not nil, is what is wrong with the arguments of an option.
	Invalid *Error
	// Random returns numbers in [0, 1) and is safe for concurrent use.
	Random func() float64
	// Config, if not nil, is used instead of the properties.
	Config *Config
	// Topics, if not nil, has the max.message.bytes of the only topics that the producer sends to.
	// The producer then does not ask the broker to create them, and waits for their metadata for at most
	// delivery.timeout.ms.
	Topics map[string]int
	// Client is applied after the producer's own franz-go options.
	Client []kgo.Opt
	// Pin, if not nil, fails all buffered records with ErrPinned once a request would violate it.
	Pin *Pin
	// StopAtFailure fails every record that is sent after one has failed in the buffer.
	StopAtFailure bool
	// FindDuplicates looks up the high watermarks, by which the producer recognizes duplicates, for
	// topics that find the idempotency key in the record itself. No record may set IdempotencyKey.
	FindDuplicates bool
	// OnResponse, if not nil, gets the broker's error for each batch, or nil if it was stored, and
	// the broker's message, which may be empty. Calls for different brokers are concurrent.
	OnResponse func(err *kerr.Error, reason string)
	// OnResize, if not nil, replaces the warning that a topic with idempotency keys has a new
	// partition count.
	OnResize func(partitions int)
}

// Option is the type behind producer.Option, to which it converts. The zero value changes nothing.
type Option struct{ change func(*Options) }

// NewOption returns an Option that calls change.
func NewOption(change func(*Options)) Option { return Option{change} }

// Apply changes o.
func (option Option) Apply(o *Options) {
	if option.change != nil {
		option.change(o)
	}
}
