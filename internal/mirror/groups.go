package mirror

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/clientsecurity"
	"github.com/oncemq/oncemq/internal/kafka/share"
)

// commit is a committed offset, or the start offset of a share group.
type commit struct {
	offset   batch.Offset
	metadata string
	// deliveries is a share group's state from offset on, unless its cluster leaves that untold.
	deliveries share.Deliveries
	untold     bool
	// locked means that a worker can still change the deliveries by acknowledging a record.
	locked bool
}

// reach returns the offset from which the group has processed nothing.
func (c commit) reach() batch.Offset { return max(c.offset, c.deliveries.Next()) }

// commits are the committed offsets of one group.
type commits = map[topicPartition]commit

type commitsByGroup = adminclient.Results[string, commits]

// groupList has the selected groups of a cluster.
type groupList map[string]adminclient.ListedGroup

// isShare reports whether a group is a share group.
func (l groupList) isShare(group string) bool { return l[group].Type == adminclient.ShareType }

// hasMembers reports whether a group is in use.
func (l groupList) hasMembers(group string) bool {
	g, listed := l[group]
	return listed && g.State != "Empty" && g.State != "Dead"
}

// listGroups returns the selected groups. With an error, it returns those that it could list.
func (c *cluster) listGroups(ctx context.Context, selection Selection) (groupList, error) {
	var missing adminclient.Failures
	list := make(groupList)
	for _, g := range c.Leaders(c.now).ListGroups(ctx, nil, &missing) {
		if selection.Group(g.Group) {
			list[g.Group] = g
		}
	}

	if all, ok := missing.Summary().(interface{ Unwrap() []error }); ok {
		return list, fmt.Errorf("on the %s: %w", c.role, all.Unwrap()[0])
	}
	return list, nil
}

// offsetsOf returns the offsets of groups, whose types are those in a list. The offsets are reliable
// only in the selected topics. stable is as in committed.
func (c *cluster) offsetsOf(ctx context.Context, types groupList, groups []string, selects func(topic string) bool, stable bool) commitsByGroup {
	offsets := c.committed(ctx, slices.DeleteFunc(slices.Clone(groups), types.isShare), stable)
	shareGroups := slices.DeleteFunc(slices.Clone(groups), func(name string) bool { return !types.isShare(name) })
	maps.Copy(offsets, c.startOffsets(ctx, shareGroups, selects))
	return offsets
}

// committed returns the offsets of consumer groups. With stable, a group with a pending offset
// gets UNSTABLE_OFFSET_COMMIT.
func (c *cluster) committed(ctx context.Context, groups []string, stable bool) commitsByGroup {
	set := adminclient.GroupSet{adminclient.AnyCoordinator: groups}
	results := adminclient.AskCoordinators(ctx, c.Client, kmsg.ACLOperationDescribe, set, func(ctx context.Context, page []string) (commitsByGroup, error) {
		req := kmsg.NewPtrOffsetFetchRequest()
		req.RequireStable = stable
		for _, name := range page {
			g := kmsg.NewOffsetFetchRequestGroup()
			g.Group = name
			req.Groups = append(req.Groups, g)
		}

		got := make(commitsByGroup, len(page))
		for _, shard := range c.Kafka.RequestSharded(ctx, req) {
			parseCommitted(shard, got)
		}
		return got, nil
	})

	for name, r := range results {
		r.Err = c.failed(fmt.Sprintf("read the offsets of group %q on", name), r.Err)
		results[name] = r
	}
	return results
}

func parseCommitted(shard kgo.ResponseShard, into commitsByGroup) {
	resp, responded := shard.Resp.(*kmsg.OffsetFetchResponse)
	if req, ok := shard.Req.(*kmsg.OffsetFetchRequest); ok && (!responded || shard.Err != nil) {
		failure := adminclient.Result[commits]{Err: cmp.Or(shard.Err, adminclient.ErrMissingResult)}
		for _, g := range req.Groups {
			into[g.Group] = failure
		}
		if len(req.Groups) == 0 { // before v8
			into[req.Group] = failure
		}
	}
	if !responded || resp == nil {
		return
	}

	for _, g := range resp.Groups {
		offsets := make(commits)
		err := ignore(kerr.ErrorForCode(g.ErrorCode), kerr.GroupIDNotFound)
		for _, t := range g.Topics {
			for _, p := range t.Partitions {
				err = cmp.Or(err, kerr.ErrorForCode(p.ErrorCode))
				if p.Offset < 0 {
					continue
				}
				committed := commit{offset: batch.Offset(p.Offset)}
				if p.Metadata != nil {
					committed.metadata = *p.Metadata
				}
				offsets[topicPartition{Topic: t.Topic, Partition: p.Partition}] = committed
			}
		}
		into[g.Group] = adminclient.Result[commits]{Value: offsets, Err: err}
	}
}

// sourceGroups is what the source says about the selected groups.
type sourceGroups struct {
	listed, onDestination groupList
	offsets               commitsByGroup
	// opaque are the share groups whose offsets the source is too old to tell.
	opaque []string
	// err and destinationErr say why the lists may be incomplete.
	err, destinationErr error
}

// readGroups reads the source's offsets of the groups that either cluster lists. The source does
// not list a group that the user may not describe, so only its offsets can show that it is gone.
func (c clusters) readGroups(ctx context.Context, selection Selection, stable bool) sourceGroups {
	onDestination, destinationErr := c.destination.listGroups(ctx, selection)
	listed, sourceErr := c.source.listGroups(ctx, selection)

	all := maps.Clone(onDestination)
	maps.Copy(all, listed)

	names := slices.Sorted(maps.Keys(all))
	groups := sourceGroups{
		listed:         listed,
		onDestination:  onDestination,
		offsets:        c.source.offsetsOf(ctx, all, names, selection.Topic, stable),
		err:            sourceErr,
		destinationErr: destinationErr,
	}

	for _, name := range names {
		if !errors.Is(groups.offsets[name].Err, errNoStartOffsets) {
			continue
		}
		delete(groups.offsets, name)
		if listed.isShare(name) {
			groups.opaque = append(groups.opaque, name)
		}
	}
	return groups
}

// groupChange says how a group on the destination differs from the source, in the copied
// partitions.
type groupChange struct {
	group   string
	share   bool
	wanted  commits // all of the source's offsets
	current commits
	unknown bool  // current could not be read
	locked  bool  // a worker on the source holds a record
	err     error // why the group cannot be copied
}

// changed returns the offsets to commit.
func (g groupChange) changed() commits {
	changed := maps.Clone(g.wanted)
	maps.DeleteFunc(changed, func(at topicPartition, wanted commit) bool {
		current, exists := g.current[at]
		return exists && current == wanted
	})
	return changed
}

// deleted returns the partitions whose offsets the source has deleted.
func (g groupChange) deleted() (list []topicPartition) {
	for at := range g.current {
		if _, exists := g.wanted[at]; !exists {
			list = append(list, at)
		}
	}
	return list
}

// keepAddedPartitions leaves out the destination's offsets of 0 in the partitions in which the source
// has none, as long as the group reads their topic. The destination reports 0 in a partition that was
// added after the group began. Kafka does not, and deleting the offset would make the group skip the
// partition's first records after a promotion.
func (g groupChange) keepAddedPartitions() {
	read := make(map[string]bool)
	for at := range g.wanted {
		read[at.Topic] = true
	}

	maps.DeleteFunc(g.current, func(at topicPartition, current commit) bool {
		_, exists := g.wanted[at]
		return !exists && read[at.Topic] && current == commit{}
	})
}

// storable returns what the destination can store of the source's commit, in place of its current one
// and in a partition that ends at end.
func (c commit) storable(current commit, end batch.Offset) commit {
	if current.untold || c.reach() > end {
		c.deliveries = ""
	}
	c.untold, c.locked = current.untold, current.locked
	c.offset = min(c.offset, end)
	return c
}

// compareGroups returns the groups that have or may have an offset in the partitions of ends, on
// either cluster, ordered by name. No wanted offset is above its partition's end.
func (c clusters) compareGroups(ctx context.Context, source sourceGroups, ends positions) (changes []groupChange) {
	within := func(all commits) commits {
		kept := make(commits)
		for at, committed := range all {
			if _, copied := ends[at]; copied {
				kept[at] = committed
			}
		}
		return kept
	}

	var names []string
	for _, name := range slices.Sorted(maps.Keys(source.offsets)) {
		_, exists := source.onDestination[name]
		if r := source.offsets[name]; exists || r.Err != nil || len(within(r.Value)) > 0 {
			names = append(names, name)
		}
	}

	types := maps.Clone(source.listed)
	maps.Copy(types, source.onDestination)
	isCopied := func(topic string) bool {
		_, copied := ends[topicPartition{Topic: topic}]
		return copied
	}
	current := c.destination.offsetsOf(ctx, types, names, isCopied, false)

	for _, name := range names {
		g := groupChange{group: name, share: types.isShare(name), wanted: within(source.offsets[name].Value), current: within(current[name].Value)}
		if g.share {
			g.completeTopics()
		} else {
			g.keepAddedPartitions()
		}
		for at, wanted := range g.wanted {
			g.locked = g.locked || wanted.locked
			g.wanted[at] = wanted.storable(g.current[at], ends[at].Value.offset)
		}

		// The destination's own groups are no concern of the copier, which may lack the rights to
		// them.
		sourceErr := source.offsets[name].Err
		destinationErr := current[name].Err
		if _, listed := source.listed[name]; !listed && len(g.current) == 0 && clientsecurity.Denied(sourceErr) {
			sourceErr = nil
		}
		if len(g.wanted) == 0 && clientsecurity.Denied(destinationErr) {
			destinationErr = nil
		}

		g.unknown = destinationErr != nil
		g.err = cmp.Or(sourceErr, destinationErr)
		if _, listed := source.listed[name]; listed && len(g.wanted) > 0 && source.listed.isShare(name) != g.share {
			g.err = obstaclef("%s %q cannot be copied, because the destination has a %s of that name: "+
				"delete that one, or use --exclude-groups", groupType(!g.share), name, groupType(g.share))
		}
		if g.err != nil || len(g.wanted) > 0 || len(g.current) > 0 {
			changes = append(changes, g)
		}
	}
	return changes
}

func groupType(isShare bool) string {
	if isShare {
		return "share group"
	}
	return "consumer group"
}

func errMembersOnDestination(group string) error {
	return obstaclef("group %q has members on the destination", group)
}

type acknowledgments = adminclient.Results[topicPartition, struct{}]

// commit commits offsets without a leader epoch. The source's could be above the mirror's, and Java
// consumers would then ignore the destination's metadata.
func (c *cluster) commit(ctx context.Context, group string, offsets commits) error {
	partitions, list := asResets(offsets)
	err := firstError(partitions, c.CommitOffsets(ctx, group, list))
	return c.failed(fmt.Sprintf("commit the offsets of group %q on", group), err)
}

// asResets returns the partitions of offsets in order, and the offsets in that order for adminclient.
func asResets(offsets commits) (partitions []topicPartition, list []adminclient.ResetPartition) {
	partitions = slices.SortedFunc(maps.Keys(offsets), topicPartition.Compare)
	for _, at := range partitions {
		o := offsets[at]
		list = append(list, adminclient.ResetPartition{
			Topic: at.Topic, Partition: at.Partition, New: int64(o.offset), Metadata: o.metadata, Deliveries: o.deliveries,
		})
	}
	return partitions, list
}

func (c *cluster) deleteOffsets(ctx context.Context, group string, partitions []topicPartition) error {
	results := c.AskInCommitPages(ctx, kmsg.ACLOperationDelete, group, partitions, func(ctx context.Context, page []topicPartition) (acknowledgments, error) {
		deleted, err := c.Admin.DeleteOffsets(ctx, group, adminclient.ByTopic(page).IntoSet())
		got := make(acknowledgments, len(page))
		deleted.EachError(func(topic string, index int32, err error) {
			got[topicPartition{Topic: topic, Partition: index}] = adminclient.Result[struct{}]{Err: err}
		})

		// Another copier may have deleted the group's last offsets.
		err = ignore(err, kerr.GroupIDNotFound)
		for _, at := range page {
			got[at] = adminclient.Result[struct{}]{Err: cmp.Or(err, got[at].Err)}
		}
		return got, err
	})
	return c.failed(fmt.Sprintf("delete offsets of group %q on", group), firstError(partitions, results))
}
