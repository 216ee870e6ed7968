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
	"github.com/oncemq/oncemq/internal/base/humanize"
	"github.com/oncemq/oncemq/internal/base/textfile"
	"github.com/oncemq/oncemq/internal/cli/cmdutil"
	"github.com/oncemq/oncemq/internal/kafka/share"
)

// quietMin is how long fetches must have found nothing before a partition without a known lag counts
// as empty. Kafka reports no lag until a group's first acknowledgment.
const quietMin = 3 * time.Second

// pendingError means that the group's records will come without an operator, which can take any time.
type pendingError string

func (e pendingError) Error() string { return string(e) }

const (
	errDelayed     pendingError = "waiting for records that share.retry.backoff.ms delays"
	errBehindLocks pendingError = "waiting for records whose keys other members are working on"
)

// stuckError means that the group has records which only an operator can release.
type stuckError struct{ error }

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
	// noted has the reasons for waiting that the user knows about.
	noted []pendingError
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
// the queue, it reports whether that is empty, and fails if it has stalled or waits for an operator.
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
	if _, stuck := errors.AsType[stuckError](trouble); stuck {
		return false, trouble
	}
	if pending, waits := errors.AsType[pendingError](trouble); waits {
		p.noteWait(pending)
	}
	if trouble != nil && p.now().Sub(p.delivered) >= fetchStallTimeout {
		return false, fmt.Errorf("no records received for %v: %w", fetchStallTimeout, trouble)
	}
	return trouble == nil, nil
}

// noteWait keeps a wait from counting as a stall, and explains it once.
func (p *shareProgress) noteWait(reason pendingError) {
	p.delivered = p.now()
	if !slices.Contains(p.noted, reason) {
		p.noted = append(p.noted, reason)
		p.reporter.Printf("%v", reason)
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

	var pending error
	var held, blocked int64
	partitions, _ := chosenPartitions(p.topics, nil)
	for _, at := range partitions {
		state, listed := states[at]
		if !listed {
			return fmt.Errorf("share group %s has not started in %v", p.group, at)
		}

		err := p.remainingIn(at, state)
		if _, waits := errors.AsType[pendingError](err); waits {
			pending = err
		} else if err != nil {
			return err
		}
		held += state.Held
		blocked += state.Blocked
	}

	if pending != nil || held == 0 {
		return pending
	}
	return stuckError{fmt.Errorf("share group %s has %s with %s unfinished; see `oncemq group describe %s`",
		p.group, humanize.Count(held, "held key"), cmdutil.FormatRecords(held+blocked), textfile.ShellWord(p.group))}
}

// remainingIn is remaining for one partition, without the records of held keys.
func (p *shareProgress) remainingIn(at topicPartition, state adminclient.GroupPartition) error {
	switch {
	case state.Err != nil:
		return fmt.Errorf("get the lag in %v: %w", at, adminclient.Simplify(state.Err))
	case state.Lag == nil && p.now().Sub(p.since) < quietMin:
		return fmt.Errorf("the lag in %v is unknown", at)
	case state.Lag == nil:
		return nil
	}

	free := state.Available() - state.Held - state.Blocked
	ordered := state.Ordered && state.Locked != nil
	switch {
	case state.Stopped == share.Paused.String() && free > 0:
		return stuckError{fmt.Errorf("share group %s has unfinished records: %s", p.group, adminclient.ExplainStop(state.Stopped, p.group))}
	case state.Delayed > 0: // at the limit on unfinished records, they also hold back the others
		return errDelayed
	case ordered && *state.DeadLetters > 0: // their keys are about to be held
		return fmt.Errorf("%v has failed records that await their dead letters", at)
	case free <= 0:
		return nil
	case ordered && *state.Locked > 0:
		return errBehindLocks
	case state.Stopped != "":
		return fmt.Errorf("delivery has stopped in %v: %s", at, adminclient.ExplainStop(state.Stopped, p.group))
	}
	return fmt.Errorf("%v has %s to deliver, perhaps behind an open transaction; see `oncemq group describe %s`",
		at, cmdutil.FormatRecords(free), textfile.ShellWord(p.group))
}
