// Package shareload is the workload of `oncemq verify --share-groups`. One producer writes unique
// values, and the members of a share group accept, release and reject them. The members also stall
// until their locks expire, disconnect, and repeat acknowledgments. Package sharehistory checks what
// they record.
//
//  1. A member sends each request once, so every acknowledgment has one outcome. franz-go's share
//     consumer would hide the retries, and would send no late or repeated acknowledgment.
//  2. A member opens a new session after any request that has failed, so it holds no lock that the
//     history lacks.
//  3. The dead letters are read after the group's start offsets, up to a marker record, because the
//     high watermark of a new leader can be stale.
//  4. The group has the topic's name.
//  5. Every wait for the cluster has a time limit, which only progress renews.
//
// Call New, Start once both topics exist, Run, Check and Close.
package shareload

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/share"
	"github.com/oncemq/oncemq/internal/tools/verify/sharehistory"
)

const (
	// DeliveryLimit must be the group's share.delivery.count.limit.
	DeliveryLimit share.DeliveryCount = 4

	members = 6
	// maxWarnings limits the distinct warnings about failed requests.
	maxWarnings = 20
	// backoff is the wait after a failure, and between two polls.
	backoff = 100 * time.Millisecond
)

// Options configures a Load. All numbers but Seed must be positive.
type Options struct {
	// Client has the brokers, the login, the request timeout and the dialer of the members' sessions.
	// It must turn off retries.
	Client []kgo.Opt
	// Admin sends all other requests, once each. Producer retries forever, and takes the partition
	// from each record. The caller closes both.
	Admin, Producer *kgo.Client
	Topic           string
	Partitions      int32
	// DeadLetterTopic has one partition. The group must copy its failed records there.
	DeadLetterTopic string
	Rate            float64       // records per second, at most
	Timeout         time.Duration // of each wait without progress
	Seed            uint64
	// Logf gets warnings, from any goroutine.
	Logf func(format string, args ...any)
	// Sent, Acknowledged and Read count records as the run goes on.
	Sent, Acknowledged, Read *atomic.Int64
}

// Counts says what the members of a run have exercised.
type Counts struct {
	sharehistory.Fates
	Deliveries  int `json:"deliveries"`  // records that fetches acquired, with repetitions
	Released    int `json:"released"`    // releases that succeeded
	NotLocked   int `json:"not_locked"`  // acknowledgments that got INVALID_RECORD_STATE
	Unknown     int `json:"unknown"`     // acknowledgments without a definite response
	Repeated    int `json:"repeated"`    // requests that repeated acknowledgments
	Stalls      int `json:"stalls"`      // times that a member waited until its locks had expired
	Disconnects int `json:"disconnects"` // times that a member closed its connections with locks

	acceptConfirmed, rejectConfirmed bool // before a record's last attempt
}

// Load is one run of the workload. Its methods must be called one at a time.
type Load struct {
	Options
	history *sharehistory.History
	members []*member
	routes  atomic.Pointer[routes]

	// background has the goroutines that stopBackground ends, and working has those of the members.
	background, working sync.WaitGroup
	stopBackground      context.CancelFunc
	// loadEnd is when the load is due to end. After draining is set the members only accept, and after
	// ending they return.
	loadEnd          time.Time
	draining, ending atomic.Bool
	// stalled is set by the member that gets the first records, which stalls.
	stalled atomic.Bool
	// lockDuration is the last one that a response has named.
	lockDuration atomic.Int64

	mu       sync.Mutex
	ends     []batch.Offset // of each partition's acknowledged records
	counts   Counts
	warnings []string
	doubts   []string
}

// New returns a Load that has not connected yet.
func New(o Options) *Load {
	l := &Load{Options: o, history: sharehistory.New(DeliveryLimit), ends: make([]batch.Offset, o.Partitions), stopBackground: func() {}}
	for i := range int32(members) {
		l.members = append(l.members, newMember(l, i))
	}
	return l
}

// Start joins the group, and waits until it has an assignment. The end of stop interrupts it.
func (l *Load) Start(ctx, stop context.Context) error {
	if err := l.retry(stop, func() error { return l.refreshRoutes(stop) }); err != nil {
		return fmt.Errorf("find the leaders of topic %s: %w", l.Topic, err)
	}
	if err := l.join(stop); err != nil {
		return fmt.Errorf("join share group %s: %w", l.Topic, err)
	}

	ctx, l.stopBackground = context.WithCancel(ctx)
	l.background.Go(func() { l.keepRoutes(ctx) })
	l.background.Go(func() { l.keepMembership(ctx) })
	return nil
}

// Run starts the members, and writes records until stop ends. It writes enough for every kind of
// action however soon that is. The end of ctx interrupts it.
func (l *Load) Run(ctx, stop context.Context) {
	l.loadEnd, _ = stop.Deadline()
	for _, m := range l.members {
		l.working.Go(func() { m.run(ctx) })
	}

	l.produce(ctx, stop, rand.New(rand.NewPCG(l.Seed, members)))
	l.draining.Store(true)
}

// Close ends the members and their connections, and leaves the group.
func (l *Load) Close(ctx context.Context) error {
	l.ending.Store(true)
	l.working.Wait()
	l.stopBackground()
	l.background.Wait()
	return l.leave(ctx)
}

// retry repeats attempt until it succeeds or gets a fatal error, or the timeout has passed.
func (l *Load) retry(ctx context.Context, attempt func() error) error {
	for start := time.Now(); ; {
		err := attempt()
		if err == nil || isFatal(err) || time.Since(start) >= l.Timeout {
			return err
		}
		if !sleep(ctx, backoff) {
			return context.Cause(ctx)
		}
	}
}

// isFatal reports whether err is a broker's rejection that a retry would get too.
func isFatal(err error) bool {
	code, ok := errors.AsType[*kerr.Error](err)
	// A new leader may not serve the offset of a fetch yet.
	return ok && !code.Retriable && code != kerr.OffsetOutOfRange
}

func (l *Load) count(change func(*Counts)) {
	l.mu.Lock()
	defer l.mu.Unlock()
	change(&l.counts)
}

// warn logs each distinct error once, except those that are expected while brokers or connections
// fail.
func (l *Load) warn(request string, err error) {
	if !isFatal(err) || errors.Is(err, kerr.ShareSessionNotFound) || errors.Is(err, kerr.InvalidShareSessionEpoch) {
		return
	}

	l.mu.Lock()
	defer l.mu.Unlock()
	if text := fmt.Sprintf("%s: %v", request, err); len(l.warnings) < maxWarnings && !slices.Contains(l.warnings, text) {
		l.warnings = append(l.warnings, text)
		l.Logf("warning: %s", text)
	}
}

// doubt records a reason why the run proves nothing, unless it is already recorded.
func (l *Load) doubt(format string, args ...any) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if reason := fmt.Sprintf(format, args...); !slices.Contains(l.doubts, reason) {
		l.doubts = append(l.doubts, reason)
	}
}

// sleep waits for d, and reports false if ctx ends first.
func sleep(ctx context.Context, d time.Duration) bool {
	select {
	case <-time.After(d):
		return ctx.Err() == nil
	case <-ctx.Done():
		return false
	}
}
