package api

import (
	"context"
	"errors"
	"iter"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
)

const (
	// groupsAtOnce limits the groups whose members and offsets a list requests together.
	groupsAtOnce = 100
	// itemsAtOnce is how many members and partitions a list collects before it asks for their lag.
	// Groups share topics, so a larger number saves requests and takes more memory.
	itemsAtOnce = 50_000
	// timePerGroup extends the timeout of a list for each group in it.
	timePerGroup = 3 * time.Millisecond
)

// groupScan reads the lag of many groups in limited memory.
type groupScan struct {
	admin   *adminclient.Client
	leaders *adminclient.Leaders
	missing *adminclient.Failures // gets the failures of partitions, but not those of groups
}

// newGroupScan needs a call with a client of its own.
func (c *call) newGroupScan(missing *adminclient.Failures) groupScan {
	s := groupScan{admin: c.admin(), missing: missing}
	s.leaders = s.admin.Leaders(c.api.cfg.Now)
	s.leaders.SkipLeaderless = true
	return s
}

// scannedGroup is a listed group with its description. If err is set, that is empty, or has only
// the committed offsets if the members are withheld.
type scannedGroup struct {
	adminclient.Group
	listed adminclient.ListedGroup
	err    error
}

// hidden reports whether the group was deleted since it was listed, or the caller may not describe
// it or its members. DESCRIBE on the cluster lists such groups too.
func (g scannedGroup) hidden() bool {
	return errors.Is(g.err, adminclient.ErrNoGroup) || g.denied() || membersWithheld(g.err)
}

// denied reports whether the caller may not describe the group, so that its offsets are unknown.
func (g scannedGroup) denied() bool { return errors.Is(g.err, kerr.GroupAuthorizationFailed) }

// membersWithheld reports whether the description of a share group or a group of KIP-848 has failed
// because its members read a topic that the caller may not describe.
func membersWithheld(err error) bool { return errors.Is(err, kerr.TopicAuthorizationFailed) }

// describe yields the groups in order, each with only its partitions of the wanted topics and its
// lag in those.
func (s groupScan) describe(ctx context.Context, listed []adminclient.ListedGroup, wanted func(topic string) bool) iter.Seq[scannedGroup] {
	return func(yield func(scannedGroup) bool) {
		// An unreachable leader takes partialTimeout, once, and the other groups need time after that.
		ctx, cancel := context.WithTimeout(ctx, 2*partialTimeout+time.Duration(len(listed))*timePerGroup)
		defer cancel()
		if len(listed) > 1 {
			s.admin.LearnTopicIDs(ctx)
		}
		for len(listed) > 0 {
			groups, errs := s.collect(ctx, listed, wanted)
			s.leaders.MeasureLag(ctx, groups, metadata.CheckTopicName, s.missing)
			for i, g := range groups {
				if !yield(scannedGroup{g, listed[i], errs[i]}) {
					return
				}
			}
			listed = listed[len(groups):]
		}
	}
}

// collect describes the first groups, until they have itemsAtOnce members and partitions.
func (s groupScan) collect(ctx context.Context, listed []adminclient.ListedGroup, wanted func(topic string) bool) (groups []adminclient.Group, errs []error) {
	items := 0
	for chunk := range slices.Chunk(listed, groupsAtOnce) {
		described := s.admin.DescribeGroups(ctx, adminclient.ByCoordinator(chunk))
		withheld := slices.DeleteFunc(slices.Clone(chunk), func(g adminclient.ListedGroup) bool { return !membersWithheld(described[g.Group].Err) })
		offsets := make(adminclient.Results[string, adminclient.Group], len(withheld))
		for _, g := range withheld {
			offsets[g.Group] = adminclient.Result[adminclient.Group]{Value: adminclient.Group{Group: g.Group, Type: g.Type}}
		}
		s.admin.AddPartitions(ctx, adminclient.ByCoordinator(withheld), offsets)

		for _, g := range chunk {
			d := described[g.Group]
			if d.Err != nil {
				d.Value = adminclient.Group{}
			}
			if committed, ok := offsets[g.Group]; ok && committed.Err == nil {
				d.Value = committed.Value
			} else if ok {
				d.Err = committed.Err
			}
			items += len(d.Value.Members) + len(d.Value.Partitions)
			d.Value.Partitions = slices.DeleteFunc(d.Value.Partitions, func(p adminclient.GroupPartition) bool { return !wanted(p.Topic) })
			groups, errs = append(groups, d.Value), append(errs, d.Err)
		}
		if items >= itemsAtOnce {
			break
		}
	}
	return groups, errs
}
