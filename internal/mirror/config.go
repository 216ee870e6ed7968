package mirror

import (
	"cmp"
	"log/slog"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

// The defaults of Config.
const (
	DefaultInterval = 5 * time.Second
	DefaultTimeout  = 30 * time.Second
)

// Config configures a Copier or a promotion.
type Config struct {
	// Source and Destination say how to reach each cluster, with options such as kgo.SeedBrokers,
	// kgo.Dialer and kgo.SASL. A forced promotion needs no Source.
	Source, Destination []kgo.Opt
	Selection           Selection

	// Overrides replace settings of the source. A mirror remembers their names, and keeps its values of
	// those settings under a copier that does not have them.
	Overrides Overrides
	// ACLs makes a Copier copy ACLs and quotas too. A promotion takes that from the checkpoints.
	ACLs bool
	// Replication is the replication factor of new mirrors, or 0 for the destination's default.
	Replication int16

	// Interval is the time between checkpoints, or 0 for DefaultInterval.
	Interval time.Duration
	// Timeout limits one request. It is 0 for DefaultTimeout.
	Timeout time.Duration

	Logger *slog.Logger
	Now    func() time.Time
}

func (c Config) withDefaults() Config {
	c.Interval = cmp.Or(c.Interval, DefaultInterval)
	c.Timeout = cmp.Or(c.Timeout, DefaultTimeout)
	return c
}
