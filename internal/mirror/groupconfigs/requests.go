package groupconfigs

import (
	"context"
	"errors"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/kafka/clientsecurity"
)

const (
	// groupsPerRequest limits the groups that one request describes.
	groupsPerRequest = 200
	// kafka4Metadata is the version of Metadata that came with Kafka 4.0, as the configs of groups did.
	kafka4Metadata = 13
)

// support says what a cluster can tell about the configs of groups.
type support struct{ describes, lists bool }

// supportOf asks for the API versions, because an older Kafka logs an error for each request about a
// group's configs.
func supportOf(ctx context.Context, c *adminclient.Client) (support, error) {
	versions, err := c.Versions(ctx, c.Kafka)
	if err != nil {
		return support{}, adminclient.Simplify(err)
	}

	metadata, _ := versions.LookupMaxKeyVersion(int16(kmsg.Metadata))
	list, _ := versions.LookupMaxKeyVersion(int16(kmsg.ListConfigResources)) // version 0 lists no groups
	return support{describes: metadata >= kafka4Metadata || list > 0, lists: list > 0}, nil
}

// configured has the groups with configs. It is nil if they are unknown.
type configured map[string]bool

func (c configured) mayHave(group string) bool { return c == nil || c[group] }

// listConfigured returns nil if the user lacks the right.
func listConfigured(ctx context.Context, c *adminclient.Client) (configured, error) {
	resp, err := ask(ctx, c, func(ctx context.Context) (*kmsg.ListConfigResourcesResponse, error) {
		req := kmsg.NewPtrListConfigResourcesRequest()
		req.ResourceTypes = []int8{int8(kmsg.ConfigResourceTypeGroupConfig)}
		return req.RequestWith(ctx, c.Kafka)
	})
	if err == nil {
		err = kerr.ErrorForCode(resp.ErrorCode)
	}

	switch {
	case clientsecurity.Denied(err):
		return nil, nil
	case err != nil:
		return nil, err
	case resp.Version == 0: // from a broker that has yet to be upgraded
		return nil, kerr.UnsupportedVersion
	}

	groups := make(configured, len(resp.ConfigResources))
	for _, r := range resp.ConfigResources {
		groups[r.Name] = true
	}
	return groups, nil
}

type configsByGroup = adminclient.Results[string, configs]

// describe names the configs, because only that shows their owners.
func describe(ctx context.Context, c *adminclient.Client, groups []string) configsByGroup {
	var names []string
	for _, s := range settings.Groups() {
		names = append(names, s.Name)
	}
	for _, name := range letterSettings {
		names = append(names, adminapi.OwnerConfig(name))
	}

	namesBytes := 0
	for _, name := range names {
		namesBytes += len(name) + 2
	}
	size := func(group string) int { return len(group) + namesBytes }

	pages := adminclient.Paging{Items: groupsPerRequest, Bytes: adminclient.LongPageBytes, Timeout: c.Timeouts.Request}
	return adminclient.AskInPages(ctx, pages, groups, size, func(ctx context.Context, page []string) (configsByGroup, error) {
		resp, err := ask(ctx, c, func(ctx context.Context) (*kmsg.DescribeConfigsResponse, error) {
			req := kmsg.NewPtrDescribeConfigsRequest()
			req.IncludeSynonyms = true
			for _, group := range page {
				req.Resources = append(req.Resources, kmsg.DescribeConfigsRequestResource{
					ResourceType: kmsg.ConfigResourceTypeGroupConfig, ResourceName: group, ConfigNames: names,
				})
			}
			return req.RequestWith(ctx, c.Kafka)
		})
		if err != nil {
			return nil, err
		}

		got := make(configsByGroup, len(page))
		for _, r := range resp.Resources {
			got[r.ResourceName] = parseConfigs(r)
		}
		return got, nil
	})
}

func parseConfigs(r kmsg.DescribeConfigsResponseResource) adminclient.Result[configs] {
	// That is the response to a type of resource that the broker lacks, or to an empty group ID.
	err := adminclient.ResponseError(r.ErrorCode, r.ErrorMessage)
	if errors.Is(err, kerr.InvalidRequest) {
		return adminclient.Result[configs]{}
	}

	c := configs{own: make(map[string]string), known: make(map[string]bool), inherited: make(map[string]string)}
	for _, row := range r.Configs {
		c.known[row.Name] = true
		if row.Source == kmsg.ConfigSourceGroupConfig && row.Value != nil {
			c.own[row.Name] = *row.Value
		}
		if value := inheritedValue(row); value != nil {
			c.inherited[row.Name] = *value
		}
	}
	return adminclient.Result[configs]{Value: c, Err: err}
}

// inheritedValue returns the value that a group has or would have without its own, or nil.
func inheritedValue(row kmsg.DescribeConfigsResponseResourceConfig) *string {
	if row.Source != kmsg.ConfigSourceGroupConfig {
		return row.Value
	}
	for _, synonym := range row.ConfigSynonyms {
		if synonym.Source != kmsg.ConfigSourceGroupConfig {
			return synonym.Value
		}
	}
	return nil
}

// ask sends a request that changes nothing, within the client's timeout.
func ask[R any](ctx context.Context, c *adminclient.Client, send func(context.Context) (R, error)) (R, error) {
	resp, err := adminclient.Read(ctx, c, send)
	return resp, adminclient.Simplify(err)
}
