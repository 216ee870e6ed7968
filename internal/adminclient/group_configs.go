package adminclient

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/base/settings"
)

// GroupConfig is the effective value of a setting of a consumer group or share group.
type GroupConfig struct {
	Group string `json:"group"`
	Name  string `json:"name"`  // the name of the setting
	Value string `json:"value"` // the effective value
	// Source says where the value is set: "group", "broker" or "default".
	Source string `json:"source"`
}

// GroupConfigs returns the settings of a group, sorted by name. The group need not exist.
func (c *Client) GroupConfigs(ctx context.Context, group string) ([]GroupConfig, error) {
	resp, err := Read(ctx, c, func(ctx context.Context) (*kmsg.DescribeConfigsResponse, error) {
		req := kmsg.NewPtrDescribeConfigsRequest()
		req.Resources = []kmsg.DescribeConfigsRequestResource{{ResourceType: kmsg.ConfigResourceTypeGroupConfig, ResourceName: group}}
		return req.RequestWith(ctx, c.Kafka)
	})
	if err != nil {
		return nil, Simplify(err)
	}
	if len(resp.Resources) != 1 {
		return nil, ErrMissingResult
	}

	described := resp.Resources[0]
	var list []GroupConfig
	for _, config := range described.Configs {
		source := "broker"
		switch config.Source {
		case kmsg.ConfigSourceGroupConfig:
			source = "group"
		case kmsg.ConfigSourceDefaultConfig:
			source = "default"
		}
		list = append(list, GroupConfig{Group: group, Name: config.Name, Value: *cmp.Or(config.Value, new("")), Source: source})
	}
	slices.SortFunc(list, func(a, b GroupConfig) int { return cmp.Compare(a.Name, b.Name) })
	return list, AboutGroup(ResponseError(described.ErrorCode, described.ErrorMessage), kmsg.ACLOperationDescribeConfigs, group)
}

// GroupConfigValue returns the value of a setting, or "" if configs lacks it.
func GroupConfigValue(configs []GroupConfig, name string) string {
	for _, config := range configs {
		if config.Name == name {
			return config.Value
		}
	}
	return ""
}

// AlterGroupConfigs sets some settings of a group and reverts others, all or none. The group need
// not exist. With dryRun the broker only validates the change.
func (c *Client) AlterGroupConfigs(ctx context.Context, group string, set map[string]string, reset []string, dryRun bool) error {
	type change = kmsg.IncrementalAlterConfigsRequestResourceConfig
	resource := kmsg.IncrementalAlterConfigsRequestResource{ResourceType: kmsg.ConfigResourceTypeGroupConfig, ResourceName: group}
	for _, name := range slices.Sorted(maps.Keys(set)) {
		resource.Configs = append(resource.Configs, change{Name: name, Op: kmsg.IncrementalAlterConfigOpSet, Value: new(set[name])})
	}
	for _, name := range reset {
		resource.Configs = append(resource.Configs, change{Name: name, Op: kmsg.IncrementalAlterConfigOpDelete})
	}

	req := kmsg.NewPtrIncrementalAlterConfigsRequest()
	req.ValidateOnly = dryRun
	req.Resources = append(req.Resources, resource)
	resp, err := req.RequestWith(ctx, c.Kafka)
	if err != nil {
		return Simplify(err)
	}
	if len(resp.Resources) != 1 {
		return ErrMissingResult
	}

	err = ResponseError(resp.Resources[0].ErrorCode, resp.Resources[0].ErrorMessage)
	if !errors.Is(err, kerr.TopicAuthorizationFailed) {
		return AboutGroup(err, kmsg.ACLOperationAlterConfigs, group)
	}

	// The only topic that a group's settings need a right on is its dead-letter topic.
	topic := set[settings.DeadLetterTopicSetting]
	if topic == "" {
		stored, _ := c.GroupConfigs(ctx, group) // without it, the advice has a placeholder
		topic = GroupConfigValue(stored, settings.DeadLetterTopicSetting)
	}
	return AboutTopic(err, kmsg.ACLOperationWrite, cmp.Or(topic, "TOPIC"))
}
