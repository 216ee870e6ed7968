package cli

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"math"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/cli/escape"
)

// ListGroupsOptions configures ListGroups.
type ListGroupsOptions struct {
	Brokers Brokers
	States  []string // values from GroupStates; empty: all
	JSON    bool
}

// listedGroup is the output for one consumer group.
type listedGroup struct {
	Group        string `json:"group"`
	State        string `json:"state"`
	ProtocolType string `json:"protocol_type"`
	Members      *int   `json:"member_count"` // null if unknown
	Type         string `json:"type"`
}

// ListGroups prints the consumer groups sorted by name. If a coordinator fails, it prints what is
// known and then returns an error.
func ListGroups(ctx context.Context, env Env, o ListGroupsOptions) error {
	return administer(ctx, env, o.Brokers, o.run)
}

func (o ListGroupsOptions) run(ctx context.Context, env Env, c *connection) error {
	var missing adminclient.Failures
	listed := c.listGroups(ctx, env, o.States, &missing)
	described := c.groups(ctx, byCoordinator(listed))
	if ctx.Err() != nil {
		return ErrInterrupted
	}
	list := make([]listedGroup, 0, len(listed))
	for _, g := range listed.Sorted() {
		l := listedGroup{Group: g.Group, State: g.State, ProtocolType: g.ProtocolType}
		l.Type = cmp.Or(strings.ToLower(g.GroupType), classicType) // old brokers have no other
		switch d := described[g.Group]; {
		case d.Err == nil:
			l.Members = new(len(d.Value.members))
		case !errors.Is(d.Err, errNoGroup): // deleted since it was listed, or not a consumer group
			missing.Add(d.Err, "count the members of group %s", escape.Name(g.Group))
		}
		list = append(list, l)
	}
	return errors.Join(printGroups(env, list, o.JSON), missing.Err())
}

func byCoordinator(listed kadm.ListedGroups) groupSet {
	set := make(groupSet)
	for _, g := range listed.Sorted() {
		set[g.Coordinator] = append(set[g.Coordinator], g.Group)
	}
	return set
}

// listGroups lists the consumer groups, and adds what it could not list to missing.
//
// Asking all brokers is not enough: the metadata omits a broker that is down, and no broker lists
// the groups of a partition without a leader. So every partition of the offsets topic must be
// covered by a response from its leader.
func (c *connection) listGroups(ctx context.Context, env Env, states []string, missing *adminclient.Failures) kadm.ListedGroups {
	topic := c.LookupTopics(ctx, []string{adminclient.OffsetsTopic})[adminclient.OffsetsTopic]
	if topic.Err != nil {
		if !errors.Is(topic.Err, kerr.UnknownTopicOrPartition) && !errors.Is(topic.Err, kerr.TopicAuthorizationFailed) {
			missing.Add(topic.Err, "list groups: get metadata of topic %s", adminclient.OffsetsTopic)
		}
		listed, err := withRetry(ctx, func(ctx context.Context) (kadm.ListedGroups, error) { return c.Admin.ListGroups(ctx, states...) })
		missing.Add(err, "list groups")
		return listed
	}
	partitions := adminclient.PartitionsOf(adminclient.OffsetsTopic, slices.Sorted(maps.Keys(topic.Value.Partitions)))
	l, onePage := c.Leaders(env.Now, topic.Value), adminclient.Paging{Items: len(partitions), Bytes: math.MaxInt, Timeout: optionalTimeout}
	responses := adminclient.AskLeaders(ctx, l, onePage, partitions, func(ctx context.Context, leader *kgo.Broker, led []topicPartition) (adminclient.Results[topicPartition, *kmsg.ListGroupsResponse], error) {
		req := kmsg.NewPtrListGroupsRequest()
		req.StatesFilter = states
		resp, err := req.RequestWith(ctx, leader)
		if err != nil {
			return nil, err
		}
		got := make(adminclient.Results[topicPartition, *kmsg.ListGroupsResponse])
		// A broker that has lost a partition omits its groups without an error.
		after := c.LookupTopics(ctx, []string{adminclient.OffsetsTopic})[adminclient.OffsetsTopic]
		for _, p := range led {
			err := cmp.Or(kerr.ErrorForCode(resp.ErrorCode), after.Err)
			if err == nil && after.Value.Partitions[p.Partition].Leader != l.Of(p) {
				err = kerr.NotCoordinator
			}
			got[p] = adminclient.Result[*kmsg.ListGroupsResponse]{Value: resp, Err: err}
		}
		return got, nil
	})
	listed, merged := make(kadm.ListedGroups), make(map[*kmsg.ListGroupsResponse]bool)
	for _, p := range partitions {
		r := responses[p]
		missing.Add(r.Err, "list the groups stored in %v", p)
		if r.Value == nil || merged[r.Value] {
			continue
		}
		merged[r.Value] = true
		for _, g := range r.Value.Groups {
			listed[g.Group] = kadm.ListedGroup{Coordinator: l.Of(p), Group: g.Group, GroupType: g.GroupType, ProtocolType: g.ProtocolType, State: g.GroupState}
		}
	}
	return listed
}

func printGroups(env Env, list []listedGroup, asJSON bool) error {
	if asJSON || len(list) == 0 {
		return PrintJSON(env.Out, list...)
	}
	t := newTable("GROUP", "STATE", "PROTOCOL", "MEMBERS", "TYPE")
	for _, g := range list {
		t.add(g.Group, g.State, cmp.Or(g.ProtocolType, "-"), numberOr(g.Members, "?"), g.Type)
	}
	return t.print(env.Out)
}
