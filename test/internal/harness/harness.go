// Package harness has what the clients of a chaos test share: the list of violations, the histories
// of the partitions, a tailing consumer and the final history check.
//
// Data flow: Consumer (during the test) and ReadBack (at the end) -> Partition.History -> Check.
package harness

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/oncemq/oncemq/internal/base/delay"
	"github.com/oncemq/oncemq/internal/tools/verify"
	"github.com/oncemq/oncemq/internal/tools/verify/history"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
)

// maxViolations limits the violation messages that are kept.
const maxViolations = 10

// Error codes that a valid request may get.
const (
	CodeOffsetOutOfRange             = 1
	CodeNotLeader                    = 6
	CodeTimedOut                     = 7
	CodeCoordinatorLoading           = 14
	CodeNotEnoughReplicas            = 19
	CodeNotEnoughReplicasAfterAppend = 20 // the batch may or may not be stored
	CodeOutOfOrder                   = 45
	CodeStorage                      = 56
)

// ErrViolated is wrapped by the error of Harness.Err.
var ErrViolated = errors.New("guarantee violated")

// Partition is a partition under test.
type Partition struct {
	Topic   rawclient.Topic
	Index   int32
	History *history.History
	// RequestedStart is the highest offset passed to DeleteRecords, set before the request is sent.
	// ConfirmedStart is the log start offset in the last response. The log start offset is between
	// the two.
	RequestedStart, ConfirmedStart atomic.Int64
}

// String returns TOPIC/INDEX.
func (p *Partition) String() string { return fmt.Sprintf("%s/%d", p.Topic.Name, p.Index) }

// Target returns the partition for a verify.Producer.
func (p *Partition) Target() verify.Target {
	return verify.Target{Topic: p.Topic.Name, Partition: p.Index, History: p.History}
}

// Harness is safe for concurrent use, once its exported fields no longer change.
type Harness struct {
	Partitions []*Partition
	// RetryBackoff is the wait before a retry.
	RetryBackoff time.Duration

	violated   chan struct{} // closed at the first violation
	mu         sync.Mutex
	violations []string
	tolerant   bool
	findings   map[string]Finding // by format string
}

// New returns a harness without partitions.
func New() *Harness { return &Harness{violated: make(chan struct{})} }

// Violate records a violated guarantee. After Tolerate it only counts it.
func (s *Harness) Violate(format string, args ...any) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.tolerant {
		s.addFinding(format, args)
		return
	}
	if len(s.violations) == 0 {
		close(s.violated)
	}
	if len(s.violations) < maxViolations {
		s.violations = append(s.violations, fmt.Sprintf(format, args...))
	}
}

// Violated returns a channel that is closed at the first violation.
func (s *Harness) Violated() <-chan struct{} { return s.violated }

// Err returns the violations as an error, or nil if there are none.
func (s *Harness) Err() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.violations) == 0 {
		return nil
	}
	return fmt.Errorf("%w:\n  %s", ErrViolated, strings.Join(s.violations, "\n  "))
}

// AddTopic adds the partitions of an existing topic.
func (s *Harness) AddTopic(topic rawclient.Topic, partitions int) {
	for index := range int32(partitions) {
		s.Partitions = append(s.Partitions, &Partition{Topic: topic, Index: index, History: history.New()})
	}
}

// Backoff waits for RetryBackoff, or until ctx is done.
func (s *Harness) Backoff(ctx context.Context) { delay.Sleep(ctx, s.RetryBackoff) }
