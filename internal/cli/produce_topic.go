package cli

import (
	"context"
	"errors"
	"strconv"
	"strings"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/internal/base/settings"
)

// loadTopic checks that the topic and the chosen partition exist. For JSON input, whose records may
// come from another topic, it also reads the settings that can reject or delete them.
func (p *producer) loadTopic(ctx context.Context, c *connection) error {
	detail, err := c.lookupTopic(ctx, p.o.Topic)
	if err != nil {
		return err
	}
	p.partitions = len(detail.Partitions)
	if _, err := selectPartitions(detail, p.o.Partition); err != nil || !p.o.Input.JSON {
		return err
	}
	configs, err := c.topicConfigs(ctx, p.o.Topic)
	if errors.Is(err, ErrInterrupted) {
		return err
	}
	if err != nil { // a broker may let a client write to a topic but not read its settings
		p.reporter.printf("warning: cannot check for expired records: %v", err)
		return nil
	}
	value := func(name string) string {
		if config, ok := configs[name]; ok {
			return config.MaybeValue()
		}
		return ""
	}
	if strings.Contains(value("cleanup.policy"), "delete") {
		p.retentionMs, _ = strconv.ParseInt(value("retention.ms"), 10, 64)
	}
	if limit, err := settings.ParseInt(value("max.message.bytes"), 512, 1<<30); err == nil {
		p.o.Properties.fitBatches(int32(limit))
	}
	return nil
}

// checkExpiry counts a record that is already older than the topic's retention, and warns at the
// first one, while there is still time to change the setting.
func (p *producer) checkExpiry(r *kgo.Record) {
	// A negative timestamp means that the record has none, so it never expires.
	if ms := r.Timestamp.UnixMilli(); p.retentionMs <= 0 || ms < 0 || p.now().UnixMilli()-ms <= p.retentionMs {
		return
	}
	if p.expired++; p.expired == 1 {
		p.reporter.printf("warning: line %d is older than retention.ms=%d of topic %s and can be deleted at the next retention check; "+
			"to keep such records, run `oncemq topic alter %[3]s --config retention.ms=-1`", p.line, p.retentionMs, p.o.Topic)
	}
}
