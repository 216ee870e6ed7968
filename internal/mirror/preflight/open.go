package preflight

import (
	"context"
	"slices"
	"strconv"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
)

// This file is about a source that allows everyone what no ACL mentions. Such a source lets any user
// describe probeName, and still hides each resource that has ACLs only for others.

const (
	allowEveryone = "allow.everyone.if.no.acl.found"
	// probesPerRequest limits the groups or transactional IDs of one request.
	probesPerRequest = 500
)

func (e *examination) checkOpenSource(ctx context.Context, acls []adminapi.ACL) {
	open, err := e.mayAllowEveryone(ctx)
	if e.failed(err, "", "DescribeConfigs on the cluster", Unchecked) || !open {
		return
	}

	e.add(Action, "", "the source sets %s, which OnceMQ does not have. If it is true, give the applications that rely on it ACLs on OnceMQ. "+
		"On the source, grant only what this check says is missing, because the first ACL of a resource locks out all other users", allowEveryone)
	e.findHidden(ctx, acls, kmsg.ACLResourceTypeTopic, e.Topics, e.deniedTopics)
	e.findHidden(ctx, acls, kmsg.ACLResourceTypeGroup, e.Groups, e.deniedGroups)
	e.findHidden(ctx, acls, kmsg.ACLResourceTypeTransactionalId, Filter{Selects: func(string) bool { return true }, All: true}, e.deniedTransactions)
}

// mayAllowEveryone asks one broker. Kafka lists the setting if it is set, but hides its value.
func (e *examination) mayAllowEveryone(ctx context.Context) (bool, error) {
	metadata, err := askBootstrap[*kmsg.MetadataResponse](ctx, e.source, &kmsg.MetadataRequest{Topics: []kmsg.MetadataRequestTopic{}})
	if err != nil || len(metadata.Brokers) == 0 {
		return false, err
	}

	ctx, cancel := context.WithTimeout(ctx, e.source.Timeouts.Request)
	defer cancel()

	req := kmsg.NewPtrDescribeConfigsRequest()
	broker := strconv.Itoa(int(metadata.Brokers[0].NodeID))
	req.Resources = []kmsg.DescribeConfigsRequestResource{{ResourceType: kmsg.ConfigResourceTypeBroker, ResourceName: broker}}
	resp, err := req.RequestWith(ctx, e.source.Kafka)
	if err != nil {
		return false, err
	}
	if len(resp.Resources) == 0 {
		return false, adminclient.ErrMissingResult
	}

	set := slices.ContainsFunc(resp.Resources[0].Configs, func(c kmsg.DescribeConfigsResponseResourceConfig) bool {
		return c.Name == allowEveryone && (c.Value == nil || *c.Value != "false")
	})
	return set, kerr.ErrorForCode(resp.Resources[0].ErrorCode)
}

// findHidden reports the resources of one type that have ACLs, and that the user may not describe.
func (e *examination) findHidden(
	ctx context.Context, acls []adminapi.ACL, kind kmsg.ACLResourceType, filter Filter,
	findDenied func(context.Context, []string) ([]string, error),
) {
	var names []string
	resources := make(map[string]adminapi.ACLResource)
	for _, a := range acls {
		// Each check has already probed for the wildcard.
		name := a.Name
		prefixed := a.Pattern == kmsg.ACLResourcePatternTypePrefixed
		if a.Type != kind || !prefixed && (name == "*" || !filter.Selects(name)) {
			continue
		}

		if prefixed {
			name += probeName
		}
		if _, known := resources[name]; !known {
			names = append(names, name)
			resources[name] = a.ACLResource
		}
	}

	for page := range slices.Chunk(names, probesPerRequest) {
		hidden, err := findDenied(ctx, page)
		if err != nil {
			e.add(Unchecked, "", "cannot tell what the source hides: %v", adminclient.Simplify(err))
			return
		}

		for _, name := range slices.Sorted(slices.Values(hidden)) {
			// The selection may need nothing with this prefix.
			level := Unchecked
			if resources[name].Pattern == kmsg.ACLResourcePatternTypePrefixed && !filter.All {
				level = Note
			}
			e.add(level, "", "the source hides %v from the user: grant the copier's rights there", resources[name])
		}
	}
}

func (e *examination) deniedTopics(ctx context.Context, names []string) (hidden []string, err error) {
	for name, topic := range e.source.LookupTopics(ctx, names) {
		if denied(topic.Err) {
			hidden = append(hidden, name)
		} else if topic.Err != nil && !responded(topic.Err) {
			err = topic.Err
		}
	}
	return hidden, err
}

func (e *examination) deniedGroups(ctx context.Context, names []string) (hidden []string, _ error) {
	resp, err := askBootstrap[*kmsg.DescribeGroupsResponse](ctx, e.source, &kmsg.DescribeGroupsRequest{Groups: names})
	if err != nil {
		return nil, err
	}

	for _, g := range resp.Groups {
		if denied(kerr.ErrorForCode(g.ErrorCode)) {
			hidden = append(hidden, g.Group)
		}
	}
	return hidden, nil
}

func (e *examination) deniedTransactions(ctx context.Context, names []string) (hidden []string, _ error) {
	resp, err := askBootstrap[*kmsg.DescribeTransactionsResponse](ctx, e.source, &kmsg.DescribeTransactionsRequest{TransactionalIDs: names})
	if adminclient.LacksAPI(err) { // checkTransactions has said so
		return nil, nil
	}
	if err != nil {
		return nil, err
	}

	for _, t := range resp.TransactionStates {
		if denied(kerr.ErrorForCode(t.ErrorCode)) {
			hidden = append(hidden, t.TransactionalID)
		}
	}
	return hidden, nil
}
