package mirror

import (
	"context"
	"fmt"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
)

// This file has the requests that create and change mirrors.

// update does what an outdated topic needs. It succeeds if another copier has just done the same.
func (c *cluster) update(ctx context.Context, t *topic) error {
	if t.create != nil {
		_, err := call(ctx, c, adminapi.CreateMirror, *t.create)
		if rejectedWith(err, kerr.TopicAlreadyExists) {
			return nil
		}
		return c.failed("create its mirror on", err)
	}

	ctx, cancel := context.WithTimeout(ctx, c.Timeouts.Request)
	defer cancel()
	return c.failed("add partitions on", c.addPartitions(ctx, t))
}

// copySettings changes a mirror's settings. The mirror first remembers the new overrides, or a copier
// without them could undo the change.
func (c *cluster) copySettings(ctx context.Context, t *topic) (err error) {
	if len(t.newOverrides) > 0 {
		_, err = call(ctx, c, adminapi.OverrideMirrorSettings, adminapi.MirrorOverride{Topic: t.mirror.ID, Names: t.newOverrides})
	}
	if err == nil {
		err = c.alterSettings(ctx, t)
	}
	if err != nil {
		return fmt.Errorf("topic %s: %w", t.name, c.failed("change its settings on", err))
	}
	return nil
}

func (c *cluster) alterSettings(ctx context.Context, t *topic) error {
	if len(t.changes) == 0 {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, c.Timeouts.Request)
	defer cancel()

	resource := kmsg.IncrementalAlterConfigsRequestResource{ResourceType: kmsg.ConfigResourceTypeTopic, ResourceName: t.name}
	for name, value := range t.changes {
		config := kmsg.IncrementalAlterConfigsRequestResourceConfig{Name: name, Op: kmsg.IncrementalAlterConfigOpSet, Value: value}
		if value == nil {
			config.Op = kmsg.IncrementalAlterConfigOpDelete
		}
		resource.Configs = append(resource.Configs, config)
	}

	req := kmsg.NewPtrIncrementalAlterConfigsRequest()
	req.Resources = append(req.Resources, resource)
	resp, err := req.RequestWith(ctx, c.Kafka)
	if err != nil || len(resp.Resources) == 0 {
		return err
	}
	return adminclient.CodeError(resp.Resources[0].ErrorCode, resp.Resources[0].ErrorMessage)
}

func (c *cluster) addPartitions(ctx context.Context, t *topic) error {
	req := kmsg.NewPtrCreatePartitionsRequest()
	req.TimeoutMillis = int32(c.brokerTimeout().Milliseconds())
	req.Topics = append(req.Topics, kmsg.CreatePartitionsRequestTopic{Topic: t.name, Count: t.grow})
	resp, err := req.RequestWith(ctx, c.Kafka)
	if err != nil || len(resp.Topics) == 0 {
		return err
	}
	return adminclient.CodeError(resp.Topics[0].ErrorCode, resp.Topics[0].ErrorMessage)
}
