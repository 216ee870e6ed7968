package consume

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/base/delay"
	"github.com/oncemq/oncemq/internal/cli/cmdutil"
)

// joinInterval is the time between heartbeats after a failure, and until the member has partitions.
// Kafka assigns none before it has prepared their state.
const joinInterval = 250 * time.Millisecond

// errNotShareGroup means that the name of the share group belongs to another type of group.
var errNotShareGroup = errors.New("it is not a share group; use --group, or another name")

// assignment is the partitions of a member, by topic ID.
type assignment = []kmsg.ShareGroupHeartbeatResponseAssignmentTopicPartition

// shareMember keeps the command a member of a share group, with heartbeats from its own goroutine.
type shareMember struct {
	cluster *adminclient.Client
	group   string
	id      string
	topics  []string

	// These belong to the goroutine that sends the heartbeats.
	coordinator *kgo.Broker // nil: it has to be found
	epoch       int32       // 0 joins the group

	mu       sync.Mutex
	assigned assignment
	err      error // that of the last heartbeat
}

func newShareMember(cluster *adminclient.Client, group string, topics []string, random func() float64) *shareMember {
	var id [16]byte
	for i := range id {
		id[i] = byte(random() * 256)
	}

	// Kafka 4.1 parses a member ID as it does a topic ID.
	return &shareMember{cluster: cluster, group: group, id: adminclient.FormatTopicID(id), topics: topics}
}

// start sends heartbeats until the returned function is called, which also leaves the group.
func (m *shareMember) start(ctx context.Context) (leave func()) {
	running, cancel := context.WithCancel(ctx)
	var heartbeats sync.WaitGroup
	heartbeats.Go(func() {
		for delay.Sleep(running, m.heartbeat(running)) {
		}
	})

	return func() {
		cancel()
		heartbeats.Wait()

		leaving, cancel := context.WithTimeout(ctx, cmdutil.OptionalTimeout)
		defer cancel()
		req := &kmsg.ShareGroupHeartbeatRequest{GroupID: m.group, MemberID: m.id, MemberEpoch: -1}
		_, _ = req.RequestWith(leaving, m.cluster.Kafka) // on failure the session times out
	}
}

// state returns the member's partitions, and the error of the last heartbeat.
func (m *shareMember) state() (assignment, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.assigned, m.err
}

// heartbeat sends one heartbeat, and returns the time until the next.
func (m *shareMember) heartbeat(ctx context.Context) time.Duration {
	resp, err := m.send(ctx)

	m.mu.Lock()
	defer m.mu.Unlock()
	removed := errors.Is(err, kerr.UnknownMemberID) || errors.Is(err, kerr.FencedMemberEpoch) || errors.Is(err, kerr.GroupIDNotFound)
	switch {
	case err == nil:
		m.epoch = resp.MemberEpoch
		if resp.Assignment != nil {
			m.assigned = resp.Assignment.TopicPartitions
		}
	case removed && m.epoch != 0:
		m.epoch = 0
		m.assigned = nil
		err = nil
	case errors.Is(err, kerr.GroupIDNotFound):
		err = errNotShareGroup
	case adminclient.LacksAPI(err):
		err = adminclient.ErrNoShareGroups
	default:
		m.coordinator = nil
	}

	m.err = nil
	if err != nil {
		m.err = fmt.Errorf("join share group %s: %w", m.group, err)
	}
	if err != nil || len(m.assigned) == 0 {
		return joinInterval
	}
	return max(time.Duration(resp.HeartbeatIntervalMillis)*time.Millisecond, joinInterval)
}

// send names the topics in each heartbeat, so that each response has the assignment and a lost one
// does not matter. The client would route the request, but never notice that the coordinator moved.
func (m *shareMember) send(ctx context.Context) (*kmsg.ShareGroupHeartbeatResponse, error) {
	ctx, cancel := context.WithTimeout(ctx, cmdutil.RequestTimeout)
	defer cancel()

	if m.coordinator == nil {
		found, ok := m.cluster.Admin.FindGroupCoordinators(ctx, m.group)[m.group]
		if !ok || found.Err != nil {
			return nil, cmp.Or[error](found.Err, kerr.CoordinatorNotAvailable)
		}
		m.coordinator = m.cluster.Kafka.Broker(int(found.NodeID))
	}

	req := &kmsg.ShareGroupHeartbeatRequest{GroupID: m.group, MemberID: m.id, MemberEpoch: m.epoch, SubscribedTopicNames: m.topics}
	resp, err := req.RequestWith(ctx, m.coordinator)
	if err != nil {
		return nil, err
	}
	return resp, adminclient.ResponseError(resp.ErrorCode, resp.ErrorMessage)
}
