package api

import (
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/security/acl"
)

type configList struct {
	Configs  []topicConfig `json:"configs"`
	Warnings []string      `json:"warnings,omitempty"`
}

type topicConfig struct {
	Name          string  `json:"name"`
	Value         *string `json:"value"`
	Source        string  `json:"source"`
	IsDefault     bool    `json:"is_default"`
	ReadOnly      bool    `json:"read_only"`
	Documentation *string `json:"documentation"`
}

func getTopicConfigs(c *call) (any, error) {
	name, err := c.pathTopic()
	if err != nil {
		return nil, err
	}
	configs := c.topicConfigs(c.ctx, []string{name}, nil)[name]
	return configList{Configs: configs.Value}, configs.Err
}

func alterTopicConfigs(c *call) (any, error) {
	name, err := c.pathTopic()
	if err != nil {
		return nil, err
	}
	if err := c.authorize(kmsg.IncrementalAlterConfigs, acl.AlterConfigs, acl.Topic(name)); err != nil {
		return nil, err
	}
	var body struct {
		Set   map[string]*configText `json:"set"`
		Reset []string               `json:"reset"`
	}
	if err := c.decode(&body, settingsBytesMax); err != nil {
		return nil, err
	}
	if len(body.Set)+len(body.Reset) == 0 {
		return nil, badRequest("either set or reset must name a setting")
	}
	type change = kmsg.IncrementalAlterConfigsRequestResourceConfig
	topic := kmsg.IncrementalAlterConfigsRequestResource{ResourceType: kmsg.ConfigResourceTypeTopic, ResourceName: name}
	for _, setting := range slices.Sorted(maps.Keys(body.Set)) {
		topic.Configs = append(topic.Configs, change{Name: setting, Op: kmsg.IncrementalAlterConfigOpSet, Value: body.Set[setting].of(setting)})
	}
	for _, setting := range body.Reset {
		topic.Configs = append(topic.Configs, change{Name: setting, Op: kmsg.IncrementalAlterConfigOpDelete})
	}
	req := kmsg.NewPtrIncrementalAlterConfigsRequest()
	req.Resources = append(req.Resources, topic)
	resp, err := req.RequestWith(c.ctx, c.local())
	if err != nil {
		return nil, fmt.Errorf("the settings may or may not be changed: %w", err)
	}
	if err := topicRejection(resp.Resources[0].ErrorCode, resp.Resources[0].ErrorMessage, kmsg.ACLOperationAlterConfigs, name); err != nil {
		return nil, err
	}
	// From here on, an error would suggest that nothing has changed.
	configs := c.optionalConfigs([]string{name})[name]
	var missing adminclient.Failures
	missing.Add(configs.Err, "read the changed settings")
	return configList{configs.Value, warnings(missing.Err())}, nil
}

// optionalConfigs is topicConfigs for a response that can do without them.
func (c *call) optionalConfigs(topics []string, names ...string) adminclient.Results[string, []topicConfig] {
	ctx, cancel := c.partial()
	defer cancel()
	return c.topicConfigs(ctx, topics, names)
}

// topicConfigs returns the named settings of topics, or all settings with their documentation if
// there are no names. It does not use kadm, which fails the whole request if the ACLs deny one topic.
func (c *call) topicConfigs(ctx context.Context, topics, names []string) adminclient.Results[string, []topicConfig] {
	pages := adminclient.Paging{Items: limitMax, Bytes: adminclient.LongPageBytes, Timeout: requestTimeout}
	return adminclient.AskInPages(ctx, pages, topics, adminclient.NameBytes, func(ctx context.Context, page []string) (adminclient.Results[string, []topicConfig], error) {
		req := kmsg.NewPtrDescribeConfigsRequest()
		req.IncludeDocumentation = len(names) == 0
		for _, topic := range page {
			req.Resources = append(req.Resources, kmsg.DescribeConfigsRequestResource{ResourceType: kmsg.ConfigResourceTypeTopic, ResourceName: topic, ConfigNames: names})
		}
		resp, err := req.RequestWith(ctx, c.local())
		if err != nil {
			return nil, err
		}
		got := make(adminclient.Results[string, []topicConfig], len(page))
		for _, topic := range resp.Resources {
			r := adminclient.Result[[]topicConfig]{Err: topicRejection(topic.ErrorCode, topic.ErrorMessage, kmsg.ACLOperationDescribeConfigs, topic.ResourceName)}
			for _, s := range topic.Configs {
				r.Value = append(r.Value, topicConfig{s.Name, s.Value, s.Source.String(), s.Source == kmsg.ConfigSourceDefaultConfig, s.ReadOnly, s.Documentation})
			}
			got[topic.ResourceName] = r
		}
		return got, nil
	})
}

// configValue returns the value of a setting, or nil if configs lack it.
func configValue(configs []topicConfig, name string) *string {
	if i := slices.IndexFunc(configs, func(s topicConfig) bool { return s.Name == name }); i >= 0 {
		return configs[i].Value
	}
	return nil
}

// nonDefault returns the settings that are set on the topic or on the brokers, with the notes of
// settings.NoteDefaults.
func nonDefault(configs []topicConfig) map[string]string {
	set := make(map[string]string)
	defaults := make(map[string]string)
	for _, s := range configs {
		switch {
		case s.Value == nil:
		case s.IsDefault:
			defaults[s.Name] = *s.Value
		default:
			set[s.Name] = *s.Value
		}
	}

	settings.NoteDefaults(set, defaults)
	return set
}
