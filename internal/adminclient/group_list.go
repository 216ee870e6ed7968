package adminclient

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
)

// ListedGroup is the summary of a consumer group.
type ListedGroup struct {
	Group        string `json:"group"`
	State        string `json:"state"`
	ProtocolType string `json:"protocol_type"`
	Members      *int   `json:"member_count"` // null if unknown
	Type         string `json:"type"`
	Coordinator  int32  `json:"-"`
}

// ByCoordinator returns the names of groups.
func ByCoordinator(groups []ListedGroup) GroupSet {
	set := make(GroupSet)
	for _, g := range groups {
		set[g.Coordinator] = append(set[g.Coordinator], g.Group)
	}
	return set
}

// ListGroups returns the consumer groups in the given states, or all, sorted by name and without
// their member counts. It adds what it could not list to missing.
//
// Asking all brokers is not enough: the metadata omits a broker that is down, and no broker lists
// the groups of a partition without a leader. So every partition of the offsets topic must be
// covered by a response from its leader.
func (l *Leaders) ListGroups(ctx context.Context, states []string, missing *Failures) []ListedGroup {
	c := l.c
	topic := c.LookupTopics(ctx, []string{OffsetsTopic})[OffsetsTopic]
	if topic.Err != nil {
		if !errors.Is(topic.Err, kerr.UnknownTopicOrPartition) && !errors.Is(topic.Err, kerr.TopicAuthorizationFailed) {
			missing.Add(topic.Err, "list groups: get metadata of topic %s", OffsetsTopic)
		}
		listed, err := Retry(ctx, c.Timeouts.Request, func(ctx context.Context) (kadm.ListedGroups, error) { return c.Admin.ListGroups(ctx, states...) })
		missing.Add(err, "list groups")
		return sortGroups(listed)
	}
	partitions := PartitionsOf(OffsetsTopic, slices.Sorted(maps.Keys(topic.Value.Partitions)))
	l.Topics[OffsetsTopic] = topic.Value
	onePage := Paging{Items: len(partitions), Bytes: math.MaxInt, Timeout: c.Timeouts.Leader}
	responses := AskLeaders(ctx, l, onePage, partitions, func(ctx context.Context, leader *kgo.Broker, led []TopicPartition) (Results[TopicPartition, *kmsg.ListGroupsResponse], error) {
		req := kmsg.NewPtrListGroupsRequest()
		req.StatesFilter = states
		resp, err := req.RequestWith(ctx, leader)
		if err != nil {
			return nil, err
		}
		got := make(Results[TopicPartition, *kmsg.ListGroupsResponse])
		// A broker that has lost a partition omits its groups without an error.
		after := c.LookupTopics(ctx, []string{OffsetsTopic})[OffsetsTopic]
		for _, p := range led {
			err := cmp.Or(kerr.ErrorForCode(resp.ErrorCode), after.Err)
			if err == nil && after.Value.Partitions[p.Partition].Leader != l.Of(p) {
				err = kerr.NotCoordinator
			}
			got[p] = Result[*kmsg.ListGroupsResponse]{Value: resp, Err: err}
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
	return sortGroups(listed)
}

func sortGroups(listed kadm.ListedGroups) []ListedGroup {
	list := make([]ListedGroup, 0, len(listed))
	for _, g := range listed.Sorted() {
		list = append(list, ListedGroup{Group: g.Group, State: g.State, ProtocolType: g.ProtocolType, Coordinator: g.Coordinator,
			Type: cmp.Or(strings.ToLower(g.GroupType), classicType)}) // old brokers have no other
	}
	return list
}
