package clustercmd

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/base/humanize"
	"github.com/oncemq/oncemq/internal/cli/cmdutil"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
)

const (
	// stallMax is how long the wait lasts without gathering another topic. It is longer than the
	// nodes wait for a peer whose connection keeps breaking.
	stallMax = 2 * time.Minute
	// checkGapMax is the most that the time between two checks counts towards stallMax. A longer gap
	// may be an outage of the cluster, after which the leaders need time to gather.
	checkGapMax = 10 * time.Second
)

// gatherer gives each topic that is kept together one leader, the preferred one if that can lead.
// It does not leave that to the nodes, which may wait for a minute, or have leader balancing
// turned off.
type gatherer struct {
	reporter *cmdutil.Reporter
	topics   []string
	list     func() (topicPartitions, error)
	elect    func([]kmsg.ElectLeadersRequestTopic) error
	// elected has the topics for which an election was requested.
	elected map[string]bool

	now     func() time.Time
	checked time.Time     // when the leaders were last checked
	fewest  int           // the fewest unfinished topics that a check has found
	stalled time.Duration // since fewest last fell
}

// progress is the Goal that each topic has one leader. It requests the elections that are due.
func (g *gatherer) progress(s adminapi.Status) (cmdutil.WorkLeft, error) {
	topics, err := g.list()
	if err != nil {
		// The wait continues, if necessary with another node.
		return cmdutil.WorkLeft{Steps: 1, Text: fmt.Sprint("checking the leaders: ", adminclient.Simplify(err))}, nil
	}

	var unfinished []string
	var elections []kmsg.ElectLeadersRequestTopic
	for _, name := range g.topics {
		due, waits := g.inspect(name, topics, s)
		if len(due) > 0 {
			elections = append(elections, kmsg.ElectLeadersRequestTopic{Topic: name, Partitions: due})
		}
		if waits || len(due) > 0 {
			unfinished = append(unfinished, name)
		}
	}
	if len(unfinished) == 0 {
		g.warn(topics)
		return cmdutil.WorkLeft{}, nil
	}

	if g.hasStalled(len(unfinished)) {
		g.warnOfStall(unfinished, topics, s)
		return cmdutil.WorkLeft{}, fmt.Errorf("the moves have ended, but the leaders of %s could not be gathered; "+
			"see `oncemq cluster status`, and then run this command again", humanize.Count(int64(len(unfinished)), "topic"))
	}

	text := fmt.Sprintf("gathering the leaders of %s, such as %s", humanize.Count(int64(len(unfinished)), "topic"), unfinished[0])
	if len(elections) > 0 {
		if err := g.elect(elections); err != nil {
			return cmdutil.WorkLeft{Steps: len(unfinished), Text: fmt.Sprint(text, ": ", adminclient.Simplify(err))}, nil
		}
	}
	for _, e := range elections {
		g.elected[e.Topic] = true
	}
	return cmdutil.WorkLeft{Steps: len(unfinished), Text: text}, nil
}

// hasStalled records a check, and reports whether the wait has made no progress for stallMax.
func (g *gatherer) hasStalled(unfinished int) bool {
	now := g.now()
	g.stalled += min(now.Sub(g.checked), checkGapMax)
	g.checked = now

	if g.fewest == 0 || unfinished < g.fewest {
		g.fewest = unfinished
		g.stalled = 0
	}
	return g.stalled >= stallMax
}

// warnOfStall says for each unfinished topic what keeps it from being gathered.
func (g *gatherer) warnOfStall(unfinished []string, topics topicPartitions, s adminapi.Status) {
	for _, name := range unfinished {
		var reasons []string
		for _, set := range byReplicas(topics[name]) {
			if slices.ContainsFunc(set, func(p metadataPartition) bool { return p.Leader != p.Replicas[0] }) {
				reasons = append(reasons, obstacle(set, s))
			}
		}
		slices.Sort(reasons)
		g.reporter.Printf("cannot gather topic %s: %s", name, strings.Join(slices.Compact(reasons), "; "))
	}
}

// obstacle explains why the preferred leader does not lead all of the given partitions, which have
// the same replicas.
func obstacle(set []metadataPartition, s adminapi.Status) string {
	preferred := set[0].Replicas[0]
	for _, n := range s.Nodes {
		switch {
		case n.ID != preferred:
		case !n.Up:
			return fmt.Sprintf("its preferred leader, node %d, is down", preferred)
		case n.State != adminapi.NodeActive:
			return fmt.Sprintf("its preferred leader, node %d, is %s", preferred, n.State)
		}
	}

	slices.SortFunc(set, func(a, b metadataPartition) int { return cmp.Compare(a.Partition, b.Partition) })
	for _, p := range set {
		switch {
		case p.Leader < 0:
			return fmt.Sprintf("partition %d has no leader", p.Partition)
		case !slices.Contains(p.ISR, preferred):
			return fmt.Sprintf("its preferred leader, node %d, is not in the ISR of partition %d", preferred, p.Partition)
		}
	}
	return fmt.Sprintf("the elections of its preferred leader, node %d, have failed", preferred)
}

// inspect returns the partitions of a topic whose preferred leader should be elected now, and
// whether any partitions lack a common leader.
func (g *gatherer) inspect(topic string, topics topicPartitions, s adminapi.Status) (due []int32, waits bool) {
	down := nodeIDs(s, func(n adminapi.Node) bool { return !n.Up })
	inactive := nodeIDs(s, func(n adminapi.Node) bool { return !n.Up || n.State != adminapi.NodeActive })

	for _, set := range byReplicas(topics[topic]) {
		leader, preferred := set[0].Leader, set[0].Replicas[0]
		split := slices.ContainsFunc(set, func(p metadataPartition) bool { return p.Leader != leader })

		// Partitions without any leader are in an election, unless they wait for a node that is down.
		electing := leader < 0 && !slices.ContainsFunc(set[0].Replicas, func(id int32) bool { return slices.Contains(down, id) })
		waits = waits || split || electing

		// An election that can succeed for only some partitions would split them. A preferred leader
		// that has declined them all is not asked again.
		lags := slices.ContainsFunc(set, func(p metadataPartition) bool { return p.Leader < 0 || !slices.Contains(p.ISR, preferred) })
		if lags || slices.Contains(inactive, preferred) || g.elected[topic] && !split {
			continue
		}
		for _, p := range set {
			if p.Leader != preferred {
				due = append(due, p.Partition)
			}
		}
	}
	return due, waits
}

// warn names what the wait could not achieve.
func (g *gatherer) warn(topics topicPartitions) {
	unchecked := 0
	for _, name := range g.topics {
		switch sets := byReplicas(topics[name]); {
		case len(sets) == 0:
			unchecked++
		case len(sets) > 1:
			g.reporter.Printf("warning: topic %s stays split, because its partitions have different replicas", name)
		case sets[0][0].Leader != sets[0][0].Replicas[0]:
			g.reporter.Printf("warning: node %d cannot lead topic %s now, although it is the preferred leader", sets[0][0].Replicas[0], name)
		}
	}

	if unchecked > 0 {
		g.reporter.Printf("warning: cannot check the leaders of %s: deleted, or not yours to describe", humanize.Count(int64(unchecked), "topic"))
	}
}

type metadataPartition = kmsg.MetadataResponseTopicPartition

// byReplicas groups the partitions of a topic that have the same replicas, and so can share a leader.
func byReplicas(partitions map[int32]metadataPartition) [][]metadataPartition {
	sets := map[string][]metadataPartition{}
	for _, p := range partitions {
		if len(p.Replicas) > 0 {
			key := fmt.Sprint(p.Replicas)
			sets[key] = append(sets[key], p)
		}
	}
	return slices.Collect(maps.Values(sets))
}

// electPreferred requests preferred leader elections. It ignores the results of the partitions,
// because the next Metadata response shows them.
func electPreferred(ctx context.Context, node *kgo.Broker, topics []kmsg.ElectLeadersRequestTopic) error {
	ctx, cancel := context.WithTimeout(ctx, cmdutil.OperationTimeout)
	defer cancel()

	req := kmsg.NewPtrElectLeadersRequest()
	req.Topics = topics
	req.TimeoutMillis = int32(cmdutil.RequestTimeout.Milliseconds())
	resp, err := req.RequestWith(ctx, node)
	if err != nil {
		return err
	}
	return kerr.ErrorForCode(resp.ErrorCode)
}
