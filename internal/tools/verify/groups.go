package verify

import (
	"context"
	"errors"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// alterGroup sets a group's configs, and deletes those that are nil.
func (c *cluster) alterGroup(ctx context.Context, group string, configs map[string]*string) error {
	resource := kmsg.IncrementalAlterConfigsRequestResource{ResourceType: kmsg.ConfigResourceTypeGroupConfig, ResourceName: group}
	for name, value := range configs {
		config := kmsg.IncrementalAlterConfigsRequestResourceConfig{Name: name, Op: kmsg.IncrementalAlterConfigOpSet, Value: value}
		if value == nil {
			config.Op = kmsg.IncrementalAlterConfigOpDelete
		}
		resource.Configs = append(resource.Configs, config)
	}
	req := kmsg.NewPtrIncrementalAlterConfigsRequest()
	req.Resources = append(req.Resources, resource)

	return retry(ctx, c.timeout, func(ctx context.Context) error {
		resp, err := req.RequestWith(ctx, c.client)
		switch {
		case err != nil:
			return err
		case len(resp.Resources) != 1:
			return errNoResult
		}
		return codeError(resp.Resources[0].ErrorCode, resp.Resources[0].ErrorMessage)
	})
}

// config returns the value that one broker has for a config, or nil.
func (c *cluster) config(ctx context.Context, node int32, kind kmsg.ConfigResourceType, resource, name string) (*string, error) {
	req := kmsg.NewPtrDescribeConfigsRequest()
	req.Resources = []kmsg.DescribeConfigsRequestResource{{ResourceType: kind, ResourceName: resource, ConfigNames: []string{name}}}
	resp, err := req.RequestWith(ctx, c.client.Broker(int(node)))
	switch {
	case err != nil:
		return nil, err
	case len(resp.Resources) != 1:
		return nil, errNoResult
	}

	for _, config := range resp.Resources[0].Configs {
		if config.Name == name {
			return config.Value, nil
		}
	}
	return nil, codeError(resp.Resources[0].ErrorCode, resp.Resources[0].ErrorMessage)
}

// deleteGroups deletes the groups that exist, and retries for at most limit.
func (c *cluster) deleteGroups(ctx context.Context, limit time.Duration, groups ...string) error {
	req := kmsg.NewPtrDeleteGroupsRequest()
	req.Groups = groups
	return retry(ctx, limit, func(ctx context.Context) error {
		resp, err := req.RequestWith(ctx, c.client)
		if err != nil {
			return err
		}
		for _, g := range resp.Groups {
			if err := codeError(g.ErrorCode, nil); err != nil && !errors.Is(err, kerr.GroupIDNotFound) {
				return err
			}
		}
		return nil
	})
}
