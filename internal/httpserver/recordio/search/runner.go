// Package search finds the records of a topic that match a filter.
//
// A search runs in steps of limited time and size, and holds nothing between them but a cursor.
// Runner.Search returns that cursor after one step, and Runner.CopyMatches runs all steps.
//
// Following the cursors of a search yields each match in its range once. A search that has finished
// has reported every part of the range that it did not examine.
package search

import (
	"runtime"

	"github.com/oncemq/oncemq/internal/base/sharedlimit"
	"github.com/oncemq/oncemq/internal/httpserver/recordio/scan"
	"github.com/oncemq/oncemq/internal/httpserver/turns"
)

// Runner holds what all searches of a node share. It is safe for concurrent use.
type Runner struct {
	source *scan.Source
	// steps admits the steps of searches. They examine records on at most half of the CPUs.
	steps, cpus *turns.Queue[any]
	// Each call of CopyMatches may hold matchesBytes. largeMatches counts the bytes of larger records.
	matchesBytes int
	largeMatches *turns.Queue[any]
}

// NewRunner returns a Runner whose downloads hold up to largeBytes of large matches, and twice as
// much of others. Both come on top of the memory of source. logLimit may be nil.
func NewRunner(source *scan.Source, largeBytes int64, logLimit func(sharedlimit.Event)) *Runner {
	return &Runner{
		source:       source,
		steps:        turns.New[any](stepsMax).Reporting(logLimit),
		cpus:         turns.New[any](int64(runtime.GOMAXPROCS(0) / 2)),
		matchesBytes: int(2 * largeBytes / MatchDownloadsMax),
		largeMatches: turns.New[any](largeBytes).Reporting(logLimit),
	}
}
