package sharedlimit

import (
	"iter"
	"log/slog"
	"strings"
	"time"

	"github.com/oncemq/oncemq/internal/base/loglimit"
)

// Event says that a limit is reached, and who holds the most of it.
type Event struct {
	Limit Limit
	// Claimant has asked for more. Like Holder, it is a principal or a topic, or empty if unknown.
	Claimant string
	// Holder is the largest holder, which has Held of Total.
	Holder      string
	Held, Total int64
	// GaveWay means that Evicted has lost something to Claimant. Otherwise Claimant was rejected.
	GaveWay bool
	Evicted string
}

// Rejection returns the Event for a claimant that gets nothing.
func (l *Ledger[K]) Rejection(limit Limit, claimant K) Event {
	holder, held := l.Largest()
	return Event{Limit: limit, Claimant: string(claimant), Holder: string(holder), Held: held, Total: l.total}
}

// Eviction returns the Event for a claimant to which a holder is about to give way.
func (l *Ledger[K]) Eviction(limit Limit, claimant, evicted K) Event {
	e := l.Rejection(limit, claimant)
	e.GaveWay = true
	e.Evicted = string(evicted)
	return e
}

// Log writes Events, at most one in loglimit.Interval for each limit and outcome. The zero value is
// ready, and safe for concurrent use.
type Log struct{ lines loglimit.Limiter }

// Write logs an Event, with further attributes that say where the limit is reached.
func (l *Log) Write(to *slog.Logger, now time.Time, e Event, where ...any) {
	if suppressed, ok := l.lines.AllowKey(now, kind{e.Limit.Name, e.GaveWay}); ok {
		e.write(to, suppressed, where)
	}
}

// WriteUnowned logs a rejection at a limit on things that have no owner, such as topics. things
// yields their names and amounts, and is used only if the line is due.
//
// The holders are then families of names. A family, such as "load*", has the names that are equal
// up to their first digit or separator, as are those that one program makes up.
func (l *Log) WriteUnowned(to *slog.Logger, now time.Time, limit Limit, claimant string, things iter.Seq2[string, int]) {
	suppressed, ok := l.lines.AllowKey(now, kind{limit: limit.Name})
	if !ok {
		return
	}

	var families Ledger[string]
	for name, amount := range things {
		if i := strings.IndexAny(name, "0123456789.-_"); i >= 0 {
			name = name[:i] + "*"
		}
		families.Add(name, int64(amount))
	}
	families.Rejection(limit, claimant).write(to, suppressed, nil)
}

// kind is what has a rate limit of its own.
type kind struct {
	limit   string
	gaveWay bool
}

func (e Event) write(to *slog.Logger, suppressed int, where []any) {
	attributes := []any{
		"limit", e.Limit.Name, "claimant", loglimit.Text(e.Claimant), "largest_holder", loglimit.Text(e.Holder),
		"held", e.Held, "total", e.Total, "hint", e.Limit.Remedy, "suppressed", suppressed,
	}
	attributes = append(attributes, where...)
	if e.GaveWay {
		to.Warn("shared limit reached; a holder gives way", append(attributes, "evicted_holder", loglimit.Text(e.Evicted))...)
	} else {
		to.Warn("shared limit reached; request rejected", attributes...)
	}
}
