// Package shareload is the workload of `oncemq verify --share-groups`. One producer writes unique
// values, and the members of a share group accept, release and reject them. The members also stall
// until their locks expire, disconnect, and repeat acknowledgments. Package sharehistory checks
// what they record.
//
//  1. A member sends each request once, so every acknowledgment has one outcome. franz-go's share
//     consumer would hide the retries, and would send no late or repeated acknowledgment.
//  2. A member opens a new session after any request that has failed, so it holds no lock that the
//     history lacks.
//  3. The dead letters are read after the group's start offsets, up to a marker record, because the
//     high watermark of a new leader can be stale.
//  4. The group has the topic's name.
package shareload

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/share"
	"github.com/oncemq/oncemq/internal/tools/verify/faultproxy"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
	"github.com/oncemq/oncemq/internal/tools/verify/sharehistory"
	"github.com/oncemq/oncemq/internal/tools/verify/workload"
)

const (
	// deliveryLimit is the group's share.delivery.count.limit.
	deliveryLimit share.DeliveryCount = 4

	members = 6
	// pollInterval is the wait between two requests for the group's start offsets.
	pollInterval = 100 * time.Millisecond
)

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

// load is one run of the workload.
type load struct {
	*workload.Runner
	producer *kgo.Client
	topic    rawclient.Topic
	letters  rawclient.Topic // has one partition, to which the group copies its failed records
	history  *sharehistory.History
	members  []*member
	// routes has the ascending partitions of each node that leads any.
	routes atomic.Pointer[map[int32][]int32]

	// working has the goroutines of the members.
	working sync.WaitGroup
	// loadEnd is when the load is due to end. After draining is set the members only accept, and after
	// ending they return.
	loadEnd          time.Time
	draining, ending atomic.Bool
	// stalled is set by the member that gets the first records, which stalls.
	stalled atomic.Bool
	// lockDuration is the last one that a response has named.
	lockDuration atomic.Int64

	mu     sync.Mutex
	ends   []batch.Offset // of each partition's acknowledged records
	counts Counts
}

// Run is the workload. It writes records until stop ends, and enough for every kind of action
// however soon that is. producer must retry forever, and take the partition from each record.
func Run(ctx, stop context.Context, r *workload.Runner, producer *kgo.Client) (Counts, error) {
	l := &load{Runner: r, producer: producer, history: sharehistory.New(deliveryLimit), ends: make([]batch.Offset, r.Topic.Partitions)}
	for i := range int32(members) {
		l.members = append(l.members, newMember(l, i))
	}
	if err := l.createTopics(ctx, stop); err != nil {
		return Counts{}, err
	}
	if err := l.configureGroup(ctx, stop); err != nil {
		return Counts{}, fmt.Errorf("configure share group %s: %w", r.Topic.Name, err)
	}
	if err := r.StartProxy(faultproxy.Options{}); err != nil {
		return Counts{}, err
	}
	if err := l.start(ctx, stop); err != nil {
		return Counts{}, err
	}

	r.RunLoad(stop, "running a share group on", func(stop context.Context) {
		l.loadEnd, _ = stop.Deadline()
		for _, m := range l.members {
			l.working.Go(func() { m.run(ctx) })
		}
		l.produce(ctx, stop, rand.New(rand.NewPCG(l.Seed, members)))
		l.draining.Store(true)
	})

	r.Logf("waiting for the group to finish its records")
	return l.check(ctx), nil
}

// start joins the group, and keeps the membership and the routes up to date until the cleanup.
func (l *load) start(ctx, stop context.Context) error {
	if err := workload.Retry(stop, l.Timeout, l.refreshRoutes); err != nil {
		return fmt.Errorf("find the leaders of topic %s: %w", l.Topic.Name, err)
	}
	l.DeferRemoval(ctx, "the members of share group "+l.Topic.Name, l.leave)
	if err := workload.Retry(stop, l.Timeout, l.join); err != nil {
		return fmt.Errorf("join share group %s: %w", l.Topic.Name, err)
	}

	ctx, cancel := context.WithCancel(ctx)
	var background sync.WaitGroup
	background.Go(func() { l.keepRoutes(ctx) })
	background.Go(func() { l.keepMembership(ctx) })
	l.Defer(func() {
		cancel()
		background.Wait()
	})
	return nil
}

func (l *load) count(change func(*Counts)) {
	l.mu.Lock()
	defer l.mu.Unlock()
	change(&l.counts)
}

// warn logs an error, except those that are expected while brokers or connections fail.
func (l *load) warn(request string, err error) {
	if workload.IsFatal(err) && !errors.Is(err, kerr.ShareSessionNotFound) && !errors.Is(err, kerr.InvalidShareSessionEpoch) {
		l.Warn(request, err)
	}
}
