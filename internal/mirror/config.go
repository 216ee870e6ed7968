package mirror

import (
	"cmp"
	"context"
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

	// Overrides replace settings of the source when a mirror is created.
	Overrides map[string]string
	// Replication is the replication factor of new mirrors, or 0 for the destination's default.
	Replication int16

	// Interval is the time between checkpoints, or 0 for DefaultInterval.
	Interval time.Duration
	// Timeout limits one request. It is 0 for DefaultTimeout.
	Timeout time.Duration

	Logger *slog.Logger
	Now    func() time.Time

	// OnCheckpoint, if not nil, runs in each checkpoint after the topics have been copied.
	// nameTaken means that the name of a selected topic belongs to something else than its copying
	// mirror. It does not run while that is unknown, or while no topic is selected. Its error
	// becomes the checkpoint's fault.
	OnCheckpoint func(ctx context.Context, nameTaken bool) error
}

func (c Config) withDefaults() Config {
	c.Interval = cmp.Or(c.Interval, DefaultInterval)
	c.Timeout = cmp.Or(c.Timeout, DefaultTimeout)
	return c
}
