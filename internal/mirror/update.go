package mirror

import (
	"context"
	"fmt"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/mirror/difference"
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

// rememberOverrides must precede a change of those settings, or a copier without the overrides could
// undo it.
func (c *cluster) rememberOverrides(ctx context.Context, t *topic) error {
	if len(t.newOverrides) == 0 {
		return nil
	}
	_, err := call(ctx, c, adminapi.OverrideMirrorSettings, adminapi.MirrorOverride{Topic: t.mirror.ID, Names: t.newOverrides})
	return err
}

// copySettings changes a mirror's settings. It returns difference.ErrInProgress if a node of release
// 0.4.0 cannot remember the overrides yet, which hold as long as all copiers have them.
func (c *cluster) copySettings(ctx context.Context, t *topic) error {
	err := c.rememberOverrides(ctx, t)
	tooOld := rejectedWith(err, kerr.UnsupportedVersion)

	if err == nil || tooOld {
		ctx, cancel := context.WithTimeout(ctx, c.Timeouts.Request)
		defer cancel()
		err = c.alterSettings(ctx, t)
	}

	switch {
	case err != nil:
		return fmt.Errorf("topic %s: %w", t.name, c.failed("change its settings on", err))
	case tooOld:
		return difference.ErrInProgress
	}
	return nil
}

func (c *cluster) alterSettings(ctx context.Context, t *topic) error {
	if len(t.changes) == 0 {
		return nil
	}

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
