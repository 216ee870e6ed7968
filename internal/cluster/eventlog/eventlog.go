// Package eventlog logs what an operator looks for first: changes of leaders, ISRs, quorums, topics
// and configs.
//
// The node passes in each new state, and this package logs how it differs from the previous one. It
// leaves out what is no news, such as the metadata that a start replays. When a node with 3,000
// leaders fails, 50 changes are logged and one more line sums up the rest.
package eventlog

import (
	"log/slog"

	"github.com/oncemq/oncemq/internal/base/loglimit"
	"github.com/oncemq/oncemq/internal/base/monotonic"
)

// Log is the operator log of one node. Its Logger never waits for the output of an info or warning
// line, and summarizes bursts.
type Log struct {
	*slog.Logger
	Leaders  Leaders
	Metadata Metadata

	summarizer *loglimit.Summarizer
}

// New returns a Log that writes to out. The caller must call Close.
func New(out *slog.Logger) *Log {
	summarizer := loglimit.NewSummarizer(out, monotonic.Now, eventBreakdown)
	l := &Log{Logger: summarizer.Logger(), summarizer: summarizer}
	l.Metadata.init(l.Logger)
	return l
}

// Close writes the pending lines and summaries.
func (l *Log) Close() { l.summarizer.Close() }

// eventBreakdown is what the summary of a burst of events reports.
var eventBreakdown = loglimit.Breakdown{
	Count: []string{"topic", "leader", "removed", "added", "reason", "peer"},
	Sum:   []string{"segments", "bytes"},
}
