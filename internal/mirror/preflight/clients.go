package preflight

import (
	"context"
	"errors"
	"slices"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/base/humanize"
	"github.com/oncemq/oncemq/internal/base/settings"
)

const shareGroupNote = "a share group continues at its start offsets, so it gets later records again even if it has accepted them; " +
	"on Kafka, that includes the records of its last acknowledgement"

func (e *examination) checkGroups(ctx context.Context) {
	var missing adminclient.Failures
	listed := e.source.Leaders(e.Now).ListGroups(ctx, nil, &missing)
	e.failed(missing.Summary(), "", "Describe on the groups", Unchecked)
	listed = slices.DeleteFunc(listed, func(g adminclient.ListedGroup) bool { return !e.Groups.Selects(g.Group) })
	e.add(Note, "", "examined %s; an application that has not run lately may have none", humanize.Count(int64(len(listed)), "group"))

	probe, err := askBootstrap[*kmsg.DescribeGroupsResponse](ctx, e.source, &kmsg.DescribeGroupsRequest{Groups: []string{probeName}})
	if err == nil && len(probe.Groups) > 0 {
		err = kerr.ErrorForCode(probe.Groups[0].ErrorCode)
	}
	e.noteHidden(err, "groups", e.Groups.All)

	var supported, serverAssigned, shares []adminclient.ListedGroup
	for _, g := range listed {
		if g.Type == adminclient.ShareType {
			shares = append(shares, g)
			continue
		}
		if problem := groupTypeProblem(g.Type); problem != "" {
			e.add(Error, g.Group, "%s", problem)
			continue
		}
		supported = append(supported, g)
		if g.Type == settings.ProtocolConsumer {
			serverAssigned = append(serverAssigned, g)
		}
	}

	offsets := e.source.CommittedOffsets(ctx, adminclient.ByCoordinator(supported))
	described := e.source.GroupMembers(ctx, adminclient.ByCoordinator(serverAssigned))
	for _, g := range supported {
		if e.failed(offsets[g.Group].Err, g.Group, "Describe on the group", Error) {
			continue
		}
		e.judgeOffsets(g.Group, offsets[g.Group].Value)

		if d, ok := described[g.Group]; ok && !e.failed(d.Err, g.Group, "Describe on the group and its topics", Unchecked) {
			e.judgeAssignor(d.Value)
		}
	}
	e.checkShareGroups(ctx, shares)
}

func (e *examination) checkShareGroups(ctx context.Context, groups []adminclient.ListedGroup) {
	starts := e.source.SharePartitions(ctx, adminclient.ByCoordinator(groups))
	for _, g := range groups {
		if !e.failed(starts[g.Group].Err, g.Group, "Describe on the group", Error) {
			e.add(Note, g.Group, "%s", shareGroupNote)
		}
	}
}

// groupTypeProblem returns why a type of group does not work on OnceMQ, or "".
func groupTypeProblem(groupType string) string {
	switch groupType {
	case settings.ProtocolClassic, settings.ProtocolConsumer:
		return ""
	case "streams":
		return "OnceMQ does not have the Streams rebalance protocol: remove group.protocol=streams from the application"
	default:
		return "OnceMQ does not have the group protocol " + groupType
	}
}

func (e *examination) judgeAssignor(g adminclient.Group) {
	known := settings.Defaults().ConsumerAssignors
	hasAssignor := len(g.Members) > 0 && g.Protocol != ""
	if hasAssignor && !known.Contains(g.Protocol) {
		e.add(Error, g.Group, "OnceMQ does not have the assignor %s: set group.remote.assignor to one of %s", g.Protocol, known)
	}
}

func (e *examination) judgeOffsets(group string, offsets kadm.OffsetResponses) {
	var longest int
	offsets.Each(func(o kadm.OffsetResponse) {
		if e.leaders.Topics.Has(o.Topic) {
			longest = max(longest, len(o.Metadata))
		}
	})
	if longest > settings.Defaults().OffsetMetadataBytes {
		e.add(Action, group, "an offset has %d bytes of metadata: raise offset.metadata.max.bytes on OnceMQ", longest)
	}
}

func (e *examination) checkTransactions(ctx context.Context) {
	state := e.source.LookupTopics(ctx, []string{adminclient.TransactionsTopic})[adminclient.TransactionsTopic]
	if errors.Is(state.Err, kerr.UnknownTopicOrPartition) {
		e.add(Note, "", "no producer has used transactions")
		return
	}

	switch err := e.source.CheckTransactions(ctx, e.source.Kafka); {
	case errors.Is(err, adminclient.ErrNoTransactions):
		e.add(Unchecked, "", "the source cannot list transactional IDs, which needs Kafka 3.0: search the applications for transactional.id")
		return
	case e.failed(err, "", "Describe on the transactional IDs", Unchecked):
		return
	}

	var missing adminclient.Failures
	listed := e.source.Leaders(e.Now).ListTransactions(ctx, adminclient.TransactionFilter{}, &missing)
	for _, t := range listed {
		e.add(Action, t.ID, "this transactional ID needs transactions, which are off by default: run `oncemq transaction enable`")
	}
	if !e.failed(missing.Summary(), "", "Describe on the transactional IDs", Unchecked) && len(listed) == 0 {
		e.add(Note, "", "found no transactional ID; one expires after transactional.id.expiration.ms without use")
	}

	probe, err := askBootstrap[*kmsg.DescribeTransactionsResponse](ctx, e.source, &kmsg.DescribeTransactionsRequest{TransactionalIDs: []string{probeName}})
	if err == nil && len(probe.TransactionStates) > 0 {
		err = kerr.ErrorForCode(probe.TransactionStates[0].ErrorCode)
	}
	e.noteHidden(err, "transactional IDs", true)
}
