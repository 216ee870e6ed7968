package panics

import (
	"fmt"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/oncemq/oncemq/internal/base/loglimit"
)

// LogMessage is the message with which a Guard logs a panic.
const LogMessage = "recovered from a panic; please report this bug"

// Source is a kind of guarded work.
type Source int

// The sources, and their number.
const (
	Kafka  Source = iota // a Kafka client's connection
	HTTP                 // a handshake or request on the HTTP port
	Peer                 // the handshake of a connection to the peer port
	Schema               // loading a schema, or decoding a record with it
	Sources
)

// String returns the source's name in logs and metrics.
func (s Source) String() string { return [Sources]string{"kafka", "http", "peer", "schema"}[s] }

// Guard contains panics. It is safe for concurrent use, and may be nil.
type Guard struct {
	log    *slog.Logger
	now    func() time.Time
	lines  loglimit.Limiter // by source
	counts [Sources]atomic.Int64
}

// NewGuard returns a Guard. log must not shorten attributes, because one of them is a stack.
func NewGuard(log *slog.Logger, now func() time.Time) *Guard {
	return &Guard{log: log, now: now}
}

// Run calls f, and returns an error if f has panicked. The attributes identify the work in the log.
// If g is nil, a panic ends the process.
func (g *Guard) Run(source Source, f func(), attributes ...any) error {
	p := Catch(f)
	if p == nil {
		return nil
	}
	if g == nil {
		p.endProcess()
	}

	g.counts[source].Add(1)
	value := fmt.Sprintf("%.300s", p.value) // it may quote the input
	if suppressed, ok := g.lines.AllowKey(g.now(), source); ok {
		attributes = append(attributes, "in", source.String(), "panic", value, "suppressed", suppressed, "stack", p.stack)
		g.log.Error(LogMessage, attributes...)
	}
	return fmt.Errorf("internal error: %s", value)
}

// Count returns how many panics of a source g has contained.
func (g *Guard) Count(source Source) int64 {
	if g == nil {
		return 0
	}
	return g.counts[source].Load()
}
