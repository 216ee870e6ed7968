package consume

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/base/textfile"
	"github.com/oncemq/oncemq/internal/cli/cmdutil"
)

// quietMin is how long fetches must have found nothing before a partition without a known lag counts
// as empty. Kafka reports no lag until a group's first acknowledgment.
const quietMin = 3 * time.Second

// errOnlyDelayed means that the group's records wait for their next attempt, which can take any time.
var errOnlyDelayed = errors.New("waiting for records that share.retry.backoff.ms delays")

// shareProgress tells why a member of a share group gets no records, and whether any are left.
type shareProgress struct {
	cluster  *adminclient.Client
	group    string
	topics   kadm.TopicDetails
	reporter *cmdutil.Reporter
	now      func() time.Time

	delivered time.Time // when the last record was handled
	// troubled is whether the last round had an error, and since is when that last changed.
	troubled bool
	since    time.Time
	warned   bool // about the present trouble
	// delayNoted means that the user knows about errOnlyDelayed.
	delayNoted bool
}

// explainStart says which existing records the group will skip, because it is new to their topic
// and has share.auto.offset.reset=latest. It must be called before the member joins, and says nothing
// if the cluster does not respond.
func (p *shareProgress) explainStart(ctx context.Context, l *adminclient.Leaders) {
	ctx, cancel := context.WithTimeout(ctx, cmdutil.OptionalTimeout)
	defer cancel()

	topics := p.newTopics(ctx)
	partitions, _ := chosenPartitions(topics, nil)
	starts, ends := l.Offsets(ctx, partitions, adminclient.LogStart), l.Offsets(ctx, partitions, adminclient.LogEnd)
	skipped := slices.DeleteFunc(partitions, func(at topicPartition) bool {
		return starts[at].Err != nil || ends[at].Value <= starts[at].Value
	})
	if len(skipped) == 0 {
		return
	}

	configs, _ := p.cluster.GroupConfigs(ctx, p.group) // a worker need not have the right
	if adminclient.GroupConfigValue(configs, "share.auto.offset.reset") != "latest" {
		return
	}

	for _, t := range adminclient.ByTopic(skipped) {
		p.reporter.Printf("share group %s is new to topic %s, and gets only the records from now on (share.auto.offset.reset=latest); "+
			"for the older ones, stop its members and run `oncemq group reset %s --topic %[2]s --to beginning --execute`",
			p.group, t.Topic, textfile.ShellWord(p.group))
	}
}

// newTopics returns the topics in which the group has no start offset, or none if that is unknown.
func (p *shareProgress) newTopics(ctx context.Context) kadm.TopicDetails {
	g := p.cluster.DescribeGroups(ctx, adminclient.OneGroup(p.group))[p.group]
	if !errors.Is(g.Err, adminclient.ErrNoGroup) && (g.Err != nil || !g.Value.IsShare()) {
		return nil
	}

	topics := maps.Clone(p.topics)
	for _, partition := range g.Value.Partitions {
		if partition.HasOffset() {
			delete(topics, partition.Topic)
		}
	}
	return topics
}

// advance notes that records were handled, or that the run begins.
func (p *shareProgress) advance() {
	p.delivered = p.now()
	p.since = p.delivered
}

// idle is called after each round without a record, with its retriable error. If the run ends with
// the queue, it reports whether that is empty, and fails if it has stalled.
func (p *shareProgress) idle(ctx context.Context, trouble error, toEnd bool) (done bool, err error) {
	if troubled := trouble != nil; troubled != p.troubled {
		p.troubled = troubled
		p.since = p.now()
		p.warned = false
	}
	if p.troubled && !p.warned && p.now().Sub(p.since) >= cmdutil.RequestTimeout {
		p.warned = true
		p.reporter.Printf("warning: %v; retrying", trouble)
	}
	if !toEnd {
		return false, nil
	}

	if trouble == nil {
		trouble = p.remaining(ctx)
	}
	if errors.Is(trouble, errOnlyDelayed) {
		p.noteDelay()
	}
	if trouble != nil && p.now().Sub(p.delivered) >= fetchStallTimeout {
		return false, fmt.Errorf("no records received for %v: %w", fetchStallTimeout, trouble)
	}
	return trouble == nil, nil
}

// noteDelay keeps a delay from counting as a stall, and explains it once.
func (p *shareProgress) noteDelay() {
	p.delivered = p.now()
	if !p.delayNoted {
		p.delayNoted = true
		p.reporter.Printf("%v", errOnlyDelayed)
	}
}

// remaining returns nil if the group has no record to deliver, and otherwise says what is left. An
// empty fetch does not prove that: a leader also returns one while it waits for the coordinator.
func (p *shareProgress) remaining(ctx context.Context) error {
	described := p.cluster.SharePartitions(ctx, adminclient.OneGroup(p.group))[p.group]
	if described.Err != nil {
		return fmt.Errorf("get the lag of share group %s: %w", p.group, adminclient.Simplify(described.Err))
	}

	states := make(map[topicPartition]adminclient.GroupPartition)
	for _, state := range described.Value {
		states[topicPartition{Topic: state.Topic, Partition: state.Partition}] = state
	}

	var delayed error
	partitions, _ := chosenPartitions(p.topics, nil)
	for _, at := range partitions {
		switch state, listed := states[at]; {
		case !listed:
			return fmt.Errorf("share group %s has not started in %v", p.group, at)
		case state.Err != nil:
			return fmt.Errorf("get the lag in %v: %w", at, adminclient.Simplify(state.Err))
		case state.Lag == nil && p.now().Sub(p.since) < quietMin:
			return fmt.Errorf("the lag in %v is unknown", at)
		case state.Delayed > 0: // at the limit on unfinished records, they also hold back the others
			delayed = errOnlyDelayed
		case state.Lag != nil && state.Available() > 0:
			return fmt.Errorf("%v has %s to deliver, perhaps behind an open transaction; see `oncemq group describe %s`",
				at, cmdutil.FormatRecords(state.Available()), textfile.ShellWord(p.group))
		}
	}
	return delayed
}
