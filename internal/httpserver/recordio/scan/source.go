// Package scan fetches records from the leaders of a topic, within a node's memory budgets.
//
// A Scanner passes the records of each Span, a range of offsets in one partition, to a Visitor. It
// also finds the offsets at which spans begin.
//
// Fetched and decompressed batches stay within the budgets of their Source. A Visitor runs while its
// batch is held, so it must not wait for an HTTP client while others want that memory.
package scan

import (
	"cmp"
	"context"
	"net"
	"time"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/base/memlimit"
	"github.com/oncemq/oncemq/internal/server/request"
)

// Source holds what all scanners of a node share. It is safe for concurrent use.
type Source struct {
	node   int32
	now    func() time.Time
	memory memory
}

// NewSource returns a Source that gets its metadata from the given node, and reads within
// memoryBytes. Large batches are decompressed by shared, unless that is nil.
func NewSource(node int32, memoryBytes int64, shared *request.Decompressors, now func() time.Time) *Source {
	s := &Source{node: node, now: now}
	s.memory.setLimits(memoryBytes)
	s.memory.shared = cmp.Or(shared, request.NewDecompressors(memlimit.Plan{}))
	return s
}

// Now returns the time on the Source's clock.
func (s *Source) Now() time.Time { return s.now() }

// MemoryWanted reports whether an operation is waiting for memory that batches hold.
func (s *Source) MemoryWanted() bool { return s.memory.wanted() }

// NewScanner returns a Scanner, whose first call must be Refresh. With uncommitted, it also visits
// the records of open and aborted transactions. Markers are never visited.
func (s *Source) NewScanner(caller *Caller, uncommitted bool) *Scanner {
	return &Scanner{source: s, caller: caller, uncommitted: uncommitted, Failures: make(map[int32]error)}
}

// Caller is the user on whose behalf records are read.
type Caller struct {
	// Client has the Source's node as its seed. It must not serve another operation meanwhile: a node
	// responds in order on each connection, so a stalled partition would delay both. It is needed
	// only to list offsets.
	Client *adminclient.Client
	// Dial opens a Kafka connection to a node.
	Dial func(ctx context.Context, node int32) (net.Conn, error)
}
